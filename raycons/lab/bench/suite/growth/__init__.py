"""Costs that grow with the data and the log: memory, restarts, idle load and snapshots.

cases       the sizes
measuring   measures a cluster of one size
"""
