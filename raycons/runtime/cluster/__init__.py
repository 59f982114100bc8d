"""Clusters on Ray: start, connect, stop, repair, status. It depends on no feature.

lifecycle        starts and stops a cluster
start_notice     reports in a terminal what a slow start is waiting for
joining          connects to a running cluster
connection       creates a client, with a transport that reaches the members
search_backoff   backs off the lookups of members while they are down
task_clients     the clients of raycons's own Ray tasks
supervision/     creates the members, and replaces lost ones
member_actors    creates, calls and kills the members' actors
settings         the settings of a cluster
naming           the names of a cluster and its actors
status           computes a cluster's status from its members' reports
reports          the form of these reports
member_statuses  collects them
troubles         finds members that serve, but could not take over from another
objects          the status of a user's object
integrity        what `status --verify` found, and what to do about it
integrity_check  has the members read their stores and compare their states
lost_quorum      recognizes that too many stores are lost
listing          the clusters that run, or have data
hosts            Ray's hosts, and the stores on them
eligibility      which hosts may hold replicas
host_count       waits for enough hosts
markers          the files that record where a cluster's data is
store_holders    the process that has a store open
ray_connection/  connects this process to Ray
deadline         deadlines for calls that ask Ray
"""
