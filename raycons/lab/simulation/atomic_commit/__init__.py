"""Atomic commit protocols, each small enough to read and to search all of its executions.

two_phase      Gray, 1978: blocks if the coordinator crashes
three_phase    Skeen, 1981: never blocks, but a partition breaks it
paxos_commit   Gray and Lamport, 2006: a majority of acceptors replaces the single coordinator
contract       the form that the three share
state_space    what may happen: all orders of messages, a crash, a partition
symmetry       recognizes states that differ only in names
verdict        who is blocked and what breaks, with the shortest path that shows it
costs          delays, messages and forced writes when nothing fails

raycons' own protocol is in `raycons.consensus.commitment`.
"""
