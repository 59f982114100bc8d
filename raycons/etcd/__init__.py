"""etcd's v3 protocol in front of a cluster: see `gateway`."""
