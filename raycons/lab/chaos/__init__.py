"""Fault injection for real clusters, and clients that notice what a cluster loses.

target                     the cluster under test
kinds, schedule            all faults by name, and their order in a run

faults                     faults of a member's process
agents                     signals for members on any node
restarts                   keeps a killed member down
membership                 transfers of leadership, changes of members, and a full stop
nodes, hosts, namespaces   Ray nodes and virtual hosts, and their faults
gateways, etcd_client      faults of the gateways for etcd's protocol, and a client for them

proofs                     claims about a run
ledger                     writes that are all verified afterwards
recorded_clients           clients whose history must be linearizable
transactions/              programs that transfer money between two databases
losses/                    a run in which a job loses Ray and all disks
"""
