"""Consensus protocols as pure objects: no clock, no I/O, no randomness of their own.

contract        the interface of a replica: events in, effects out
raft/           Raft
paxos/          single-decree Paxos, MultiPaxos and CASPaxos
commitment/     two-phase commit over databases
common/         the parts of a replica that do not depend on its protocol

quorum          majorities, and other quorum systems
shapes          the stored form of quorum systems
configuration   the voters and learners of a group
membership      computes the next configuration

Raft and MultiPaxos share these:

messages        the messages for snapshots, reads and leadership transfer
health          measures the latency of disks and the loss on links
deferral        sends first to the followers that a commit needs
round_trips     the measured round-trip times to the peers
"""
