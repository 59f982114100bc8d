"""Benchmarks: throughput and latency, failover times, and a physical bound to compare with.

A client in the measuring process takes every figure, with a monotonic clock. Reports include the
circumstances: clients, replicas, storage and transport.

arena, placement, scratch, disks          where a bench runs
options, workload, runs                   closed and open loops, and their reports
client_processes                          clients in other processes
bound, reading, large, interference       writes and reads
failover, faults, phases, node_failures   failovers
elections                                 simulated elections, beside the Raft paper's
partition, partition_records              both sides of a partition
partitioned_transport                     cuts a client off from some members
locks, handover, watchers, limiters       coordination
maps, queues, actors, transfers           jobs, actors, and transactions over databases
starts                                    the time until a program's first result
archive/                                  what an archive costs, with a real S3 server
postgres                                  the servers for `transfers`
suite/, jobs, bare_hosts                  many benches in turns, also as a Ray job
demo/                                     `raycons demo`
"""
