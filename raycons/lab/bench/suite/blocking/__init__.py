"""Measures processes that make one blocking call at a time, as Ray tasks do.

cases       the loads
callers     the calls of each system, through its usual client library
processes   the processes that make these calls
measuring   measures a round
"""
