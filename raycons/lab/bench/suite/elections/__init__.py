"""Measures the elections of real clusters after faults, and a failover as clients see it.

cases      the faults and election timeouts of each profile
clusters   measures raycons
etcd       measures etcd in the same way
hosts      alternates between the two, on virtual hosts
timeline   records when each write was acknowledged during one failover
"""
