"""The invariants that the simulator checks at every step.

common              what the checks of both protocols share, such as those of reads and answers
raft_invariants     the safety properties of the Raft paper
raft_disk_mirror    a copy of a replica's disk, to check its messages against
raft_local_state    checks what a replica concludes from messages
multipaxos_*        the same for MultiPaxos, and the configuration of each slot
crash_consistency   a disk is consistent after every batch
replicated_time     replicated time never runs ahead of real time
replica_states      all replicas have equal states after the same entry
request_ids         no process reuses a request id of its predecessors
oracle              a naive model of the key-value store
history             compares each answer of a state machine or a client with that model
"""
