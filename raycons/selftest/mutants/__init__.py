"""Planted bugs ("mutants"), each of which the simulator must find.

patch                changes the shipped code, and restores it
registry             all mutants by name
scenarios            the conditions that some mutants need to have an effect
register_scenarios   such conditions for CASPaxos
detection            measures how many seeds it takes to find each mutant

The mutants themselves, one file for each topic:

elections, replication, commit, membership, snapshots   Raft
reads, leases, levels                                   reads
multipaxos, registers                                   MultiPaxos and CASPaxos
synod                                                   single-decree Paxos, for the explorer
storage, stored_time, identity, sessions                members and clients
coordination, transactions, archive, objects            features

The product has no switches for bugs: a planted mutant changes the shipped code in this process
only.
"""

from raycons.selftest.mutants.registry import Mutant, all_mutants, choose, find

__all__ = ["Mutant", "all_mutants", "choose", "find"]
