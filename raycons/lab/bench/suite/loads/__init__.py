"""Measures the throughput and latency of clusters with many clients.

cases       the loads of each profile
clusters    runs the loads on real clusters
lost_places kills the members of one place before a load
measuring   measures one load, with its costs and its bottleneck
search      searches for the highest sustained rate
placement   decides how many processes run the clients, and on which nodes
processes   runs the clients in Ray actors
table       the records that the loads read and write
ycsb        the keys and operations of the YCSB workloads
"""
