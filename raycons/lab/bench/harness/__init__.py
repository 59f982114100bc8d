"""Temporary clusters and load generators for the benchmarks.

arena              a temporary Ray and cluster, or a running cluster
unsupervised       starts a temporary cluster without a supervisor
hosts              obtains and holds the nodes for members and clients
reaper             removes temporary clusters after their driver has died
placement          keeps the processes of comparisons on this host
scratch            temporary directories on a real disk
workload           closed and open loops of one process
collector          pauses garbage collection during a load
connections        gives clients their own connections
clocks             aligns the clocks of hosts
costs              messages and CPU time per commit
job_files          keeps the files that a Ray job saves, for download
store_folders      a temporary folder on the data disk of each node
processes          the pool of client processes: forks or Ray actors
client_processes   many asynchronous clients in forks
"""
