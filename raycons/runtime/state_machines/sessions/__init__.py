"""Client sessions: each command takes effect exactly once, even if the client retries.

table      stores the answer to each command, and returns it to a retry
commands   the commands and answers
records    the stored form of a session
"""
