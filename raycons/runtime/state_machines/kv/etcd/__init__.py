"""The additional operations that etcd's protocol needs, in format 4 of the log.

messages       the operations, queries and results
operations     executes them
transactions   conditions on ranges and leases, and nested transactions
views          ranges and changes as clients of etcd see them
names          etcd's ids for leases
"""
