"""etcd's v3 protocol in front of a cluster.

gateway          serves etcd's protocol, as an ordinary client of the cluster
settings         its settings
hosting/         runs gateways on Ray
server/          gRPC and JSON on one port
schema           the messages and methods of the protocol
calls            lets coroutines serve calls
store            adapts the key-value store to etcd's results and errors
statuses         etcd's errors
identity         the URLs of members, and the header of each response
monitor          tracks whether the cluster has a leader
kv               the KV service
fast_path        plain puts and reads of one key
ranges           range requests
steps            turns write requests into transaction steps
watch            the Watch service
hub              feeds all watches from one long poll of the leader
range_index      finds the watched ranges that include a key
events           encodes each change once
leases           the Lease service
locks            the Lock and Election services
maintenance      the Cluster and Maintenance services
users            the Auth service
health           gRPC's health service
http_endpoints   the pages for probes and for Prometheus
"""
