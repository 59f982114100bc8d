"""CASPaxos in the simulator: groups of registers under the same faults as the other protocols.

run               one seed, from its first member to the verdict
scenario          draws the settings of a seed, and lists the rare events to reach
members           a member whose every step the invariants check
invariants        checks acceptors, ballots, and each register's chain of changes
chains            that chain: what each request did, and in what order
history           checks every answer that a client receives
"""
