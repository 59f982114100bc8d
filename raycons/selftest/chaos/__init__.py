"""Runs a real cluster under load and the faults of `raycons.lab.chaos`, to prove it loses nothing.

run, rounds       a run with its clients, and its rounds of faults
rpc_failures      lets Ray's actor calls fail

registers         writes to CASPaxos that are all verified afterwards
etcd_ledger       such writes through etcd's protocol
coordination      clients of locks and a watch
workloads/        clients of a queue, a limiter and maps

timeline          the times of acknowledged writes
report, picture   the report of a run, and its chart
transactions      a separate run, with transfers between two databases
"""
