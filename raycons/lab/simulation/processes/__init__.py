"""The simulated processes, which drive the shipped engine and client core.

member_process   an engine with its disk, clock and connections
members          a member whose every step the invariants check
proxies          a proxy leader of MultiPaxos
clients          a client core, and the callers that write and read
read_levels      session reads, and reads with a limited age
"""
