"""The scheduling logic of a batch, without clock, I/O and Ray.

planner       decides which units run next
runs          the messages between the planner and a worker
blame         counts attempts and worker deaths, and decides which unit caused a death
streaks       decides in the worker whether a failed call is retried, held back or counted
attribution   distinguishes bad rows from broken workers and outages
outages       how long a batch waits for a service or its storage
triage        a planner that acts on this attribution
stealing      a work-stealing planner, for units of many rows
execution     executes one run in its worker
live_runs     tracks the runs in progress, and enforces their time limits
retries       counts pending retries, and whether other attempts still succeed
durations     a histogram of the units' durations
timeline      the number of finished units over time
summary       the totals of finished pages
error_index   maps groups of errors to their failed units
bitmaps       sets of units, as the bits of an integer; which units of a page have a result
"""
