"""Runs the user's methods.

lifecycle       whether this member's copy is ready, and which thread may use it
local_copy      applies the journal's records to that copy
queries         answers queries from it
instance        the object of one version of the class, and its calls
waiters         the callers that wait for a condition, and which of them to wake
timers          the timers in an object's state
timer_schedule  how many of them the leader proposes, and their failures
large_results   keeps results that are too large for the answer to their command
recursion       gives a method the same depth of recursion on every member
"""
