"""Runs a user's object in each member of a cluster that was started with `state_machine=`.

What a program uses:

calls          `raycons.query` and `raycons.current_call`
conditions     `raycons.when`, and the properties of a class
fake_clock     `raycons.FakeClock`, for tests of a plain instance
outcomes       encodes arguments, and decodes results and exceptions

The pickles, which refer to the program's code by name:

classes        the table in which a reader looks up classes
names          enum members, the fields of records, and functions
images         the whole object, and the fields that it would lose
digests        digests of values that are equal whenever the values are

A member's side:

machine        the state machine: applies the log to this member's copy, and answers queries
code/          the program's code, from `start` to a member
running/       calls, queries, waiting callers and timers
determinism/   makes the clock, random numbers, sets and globals the same on all members
saving/        snapshots, and the comparison of the members' copies
versions/      upgrades
process/       what the machine needs from its process, and calls that harm that process

Stored pickles name functions in `calls`, `conditions`, `classes`, `names` and `images`, so these
modules can't move. `state_machines.kv.objects` has the messages, and `state_machines.journal` the
stored records.
"""
