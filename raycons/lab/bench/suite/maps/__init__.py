"""Compares parallel maps with plain Ray tasks.

cases       the numbers and durations of units
measuring   measures one map
"""
