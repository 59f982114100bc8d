"""Transfers between two databases while everything that takes part is killed at random.

run               the rounds of faults, and the report
children          the processes of a run, each of which can be killed with its own children
cluster_process   the process that runs Ray and the cluster
bank_client       a program that transfers money, and records each outcome
accounts          the tables, and the proofs about them
"""
