"""Clients that use one feature each during the faults, and the proof of what they saw.

contract    what a workload is
queues      a producer and workers
limiters    callers that want more permits than there are
maps        one parallel map after the other
"""
