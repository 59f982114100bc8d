"""Transactions over databases, with the shipped coordinator and recovery in virtual time.

tasks          coroutines that run in virtual time
calls          requests that are lost, late or repeated
databases      participants, with prepared transactions of other programs among their own
records        the cluster's records of transactions
coordinators   processes that run transactions
resolvers      processes that finish the transactions of dead coordinators
run            one seed: its faults, and the final checks
"""
