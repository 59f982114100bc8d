"""etcd's v3 protocol in front of a cluster.

gateway          etcd's protocol on one side, a client of the cluster on the other
settings         its settings
hosting/         runs gateways on Ray
server/          gRPC and JSON on one port
schema           the messages and methods of the protocol
calls            lets coroutines serve calls
store            the store as the services use it
statuses         etcd's errors
identity         the URLs of members, and the header of each response
monitor          whether the cluster has a leader
kv               the service KV
fast_path        its puts and reads of one key
ranges           its ranges
steps            its writes, as steps of a transaction
results          the results of these steps
watch            the service Watch
hub              feeds all watches from one question to the leader
range_index      finds the watched ranges that include a key
range_counts     remembers how many keys follow a page
events           encodes each change once
leases           the service Lease
locks            the services Lock and Election
maintenance      the services Cluster and Maintenance
users            the service Auth
health           gRPC's health service
http_endpoints   the pages for probes and for Prometheus
"""
