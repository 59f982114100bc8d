"""Runs the protocols of `raycons.consensus` as Ray actors. It imports no feature.

The Ray actors:

Member          a Raft, MultiPaxos or CASPaxos member, or one role of it    member/actor.py
AcceptorActor   an acceptor of single-decree Paxos                          single_paxos/actors.py
ProposerActor   its proposer                                                single_paxos/actors.py
LearnerActor    its learner                                                 single_paxos/actors.py
Supervisor      creates a cluster's members, and replaces lost ones         cluster/supervision/

The supervisor's class is in `raycons.features.api.supervisor`, which adds the features' duties.

The folders, each of which imports only from those below it:

single_paxos/     `raycons.synod`: Paxos for one value, with an actor for each role
cluster/          starts, stops, repairs and inspects a group of members
client/           sessions, routing, retries and leases
member/           the engine that connects a protocol to a store, a state machine and a transport
objects/          runs a user's object in a member: `raycons.start(state_machine=...)`
user_code/        sends a program's own code to other processes, and notices edits
serialization/    converts users' values, functions and classes to bytes and back
stamps            the date that a leader adds to each entry, and the seed for an object
state_machines/   apply the committed entries
store/            a member's disk: a write-ahead log and RocksDB
transport/        moves messages, over TCP or Ray actor calls
exit_hooks        cleans up when a program exits, while it is still connected to Ray
forks             prepares a forked process
green_threads     supports gevent and eventlet
ray_internals/    every use of Ray's private API
system/           the differences between Linux and macOS
"""
