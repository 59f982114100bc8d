"""Runs the user's methods.

instance        one member's copy of the object, and its calls
waiters         the callers that wait for a condition, and which of them to wake
timers          the timers in an object's state
timer_schedule  how many of them the leader proposes, and their failures
large_results   keeps results that are too large for the answer to their command
recursion       gives a method the same depth of recursion on every member
"""
