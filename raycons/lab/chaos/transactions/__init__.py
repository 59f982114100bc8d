"""Transfers money between two databases while all processes involved are killed at random.

bank              all processes of a run, and their faults
children          starts the processes of a run, and kills each with its descendants
cluster_process   the process that runs Ray and the cluster
bank_client       a program that transfers money, and records each outcome
accounts          the tables, and the proofs about them
"""
