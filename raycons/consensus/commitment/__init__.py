"""Two-phase commit over several databases. The cluster's log stores each decision.

coordinator   runs one transaction
recovery      finishes the transactions of coordinators that have died
attention     decides which databases the resolver polls, and when
names         the names of prepared transactions

All of it is pure. `raycons.features.transactions` connects it to real databases.
"""
