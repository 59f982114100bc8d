"""Transfers between two databases while everything that takes part is killed at random.

run        the rounds of faults, and the report
children   the processes of a run, each of which can be killed with all that it has started
keeper     the process that runs Ray and the cluster
client     a program that transfers money, and notes what it was told
books      the tables, and the proofs about them
"""
