"""Clusters on Ray: start, connect, stop, repair, status. It knows no feature.

lifecycle        starts and stops a cluster
start_notice     says in a terminal what a slow start waits for
joining          connects to a running one
connection       makes a client, over the transport that reaches the members
search_backoff   spaces out the searches of a process while the members are down
task_clients     the clients of raycons's own Ray tasks
supervision/     creates the members, and replaces lost ones
member_actors    creates, calls and ends their actors
settings         the settings of a cluster
naming           its name, and the actors under it
status           its status, from the members' answers
member_statuses  asks the members for them
troubles         the members that serve, but are no spares
integrity        what `status --verify` found, and what to do about it
integrity_check  has the members read their stores and compare their states
lost_quorum      recognizes that too many stores are lost
listing          the clusters that run, or have data
hosts            the hosts of Ray, and the stores on them
eligibility      which hosts may hold replicas
host_count       waits for enough hosts
markers          the files that say where a cluster's data is
store_holders    the process that has a store open
ray_connection/  connects this process to Ray
deadline         deadlines for calls that ask Ray
"""
