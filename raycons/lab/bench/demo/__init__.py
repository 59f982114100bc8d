"""The demos.

comparison     `raycons demo --compare`: throughput, latency and failover of Raft and MultiPaxos
time_slices    alternates that demo's loads between the clusters
run            `raycons demo`: load, faults, a full restart, and a proof that no data was lost
killed_job     checks that a job outlives its program, and its cluster
"""
