"""Locks and rate limits.

locks      acquiring and releasing a lock
limiters   permits per second
"""
