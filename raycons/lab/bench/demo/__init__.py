"""The demonstrations.

comparison     `raycons demo --compare`: throughput, latency and failover of Raft and MultiPaxos
time_slices    its loads, which alternate between the clusters
run            `raycons demo`: load, faults, a full restart, and a proof that no data was lost
killed_job     its check that a job outlives its program
lost_cluster   its check that a job outlives its cluster
results        its results as a suite
"""
