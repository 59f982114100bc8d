"""Atomic commit protocols, each small enough for an exhaustive search of its executions.

two_phase      Gray, 1978: blocks if the coordinator crashes
three_phase    Skeen, 1981: never blocks, but a partition breaks it
paxos_commit   Gray and Lamport, 2006: a majority of acceptors replaces the single coordinator
contract       the interface that the three share
protocols      the sizes and failures with which each one is searched
state_space    all orders of messages, crashes and partitions
symmetry       recognizes states that differ only in names
verdict        reports blocked participants and violations, with the shortest path to each
costs          delays, messages and forced writes when nothing fails

raycons' own protocol is in `raycons.consensus.commitment`.
"""
