"""Clients that each use one feature during the faults, and check its guarantees.

contract    the interface of a workload
queues      a producer and workers
limiters    callers that want more permits than there are
maps        a sequence of parallel maps
"""
