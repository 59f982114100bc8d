"""Runs a user's object in each member of a cluster that was started with `state_machine=`.

calls          `raycons.query` and `raycons.current_call`
definition     checks a class, and makes the operation that installs it
classes        sends classes by value, and pickles values that refer to them by name
instance       one member's copy of the object: calls, upgrades and snapshots
digests        digests of values that are equal whenever the values are
machine        the state machine: restores the copy, applies the log to it, and answers queries
snapshots      takes snapshots, and decides when
comparison     compares the copy with those of the other members
large_results  keeps results that are too large for the answer to their command
host           what the machine needs from its process, and a version for the simulator
process_host   the version for members: threads, and a record of the call that is running
outcomes       the caller's side: encodes arguments, and decodes results and exceptions

`state_machines.kv.objects` has the messages, and `state_machines.journal` the stored records.
"""
