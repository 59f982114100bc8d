"""A group's records in the store of a member.

layout           their keys and formats
replica_storage  log, hard state and applied state
raft_storage     the log of Raft
paxos_storage    the slots of MultiPaxos
log_size         decides where to truncate the log
state            the applied state, with a write-back buffer
state_view       consistent views of it, for snapshots and digests
snapshot_room    whether the disk has room for a snapshot
regions          the key prefixes of states
peers            the incarnations and addresses of the other members
syncer           syncs without blocking the event loop
kernel_syncer    the same with io_uring
"""
