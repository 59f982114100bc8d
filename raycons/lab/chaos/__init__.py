"""Fault injection for real clusters, with proofs that they lose nothing.

run, rounds, schedule      a run, its rounds of faults, and their order
target                     the cluster under test
kinds                      all faults by name

faults, network, disk      faults of one member
agents                     signals for members on any node
restarts                   keeps a killed member down
membership, outage         changes of members; faults of all members
nodes, hosts, namespaces   Ray nodes and virtual hosts, and their faults
gcs, rpc_failures          faults of Ray itself
gateways                   faults of the gateways for etcd's protocol

load                       all clients of a run
ledger, registers          writes that are all verified afterwards
etcd_ledger, etcd_client   such writes through etcd's protocol
recorded_clients           clients whose history must be linearizable
coordination               clients of locks and a watch
workloads/                 clients of a queue, a limiter and maps

proofs, timeline           claims about a run; the times of acknowledged writes
report, picture            the report of a run, and its chart
transactions/              a separate run, with transfers between two databases
losses/                    a separate run, in which a job loses Ray and all disks
"""
