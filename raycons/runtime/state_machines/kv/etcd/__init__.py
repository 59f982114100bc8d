"""What etcd's protocol needs beyond the operations of `commands`; format 4 of the log.

messages       the operations, questions and results
operations     carries them out
transactions   conditions on ranges and leases, and inner transactions
views          ranges and changes as clients of etcd see them
names          the names under which they know leases
"""
