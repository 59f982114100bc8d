"""Where a bench runs, and the load that it makes.

arena              a temporary Ray and cluster, or a running cluster
unsupervised       starts such a cluster with one process fewer
hosts              obtains and holds the nodes for members and clients
reaper             removes temporary clusters after their driver has died
placement          keeps the processes of comparisons on this host
scratch            temporary directories on a real disk
disks              warns if disks are too slow
workload           closed and open loops of one process
collector          pauses garbage collection during a load
connections        gives clients their own connections
clocks             aligns the clocks of hosts
costs              messages and CPU time per commit
job_files          keeps what a Ray job saves, for a download
client_processes   clients in other processes
"""
