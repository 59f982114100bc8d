"""The decisions about a batch, without clock, I/O and Ray.

planner       which units run next
runs          what a worker reports about them
blame         what an attempt or a death costs a unit
streaks       the retries after transient errors, and the failures that a worker holds back
attribution   whether their cause is the row, the worker or an outage
outages       how long a batch waits for a service or its storage
triage        the planner that follows these decisions
stealing      the planner for units of many rows, whose runs are long
execution     what a worker does with its units
live_runs     the runs under way, and their time limits from outside
retries       the attempts that will be tried again, and whether others still succeed
checkpoint    which save of a unit replaces which
durations     how long units take
timeline      how many have ended, over time
done_bitmap   which units of a page have a result
summary       the sums of the finished pages
error_index   which failed units are in which group of errors
bitmaps       sets of units, as the bits of an integer
"""
