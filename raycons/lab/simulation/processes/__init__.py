"""The simulated processes, which drive the shipped engine and client core.

member_process   an engine with its disk, clock and connections
clients          a client core, and the callers that write and read
read_levels      session reads, and reads with a limited age
key_expiry       checks that no key expires before its time to live has passed
"""
