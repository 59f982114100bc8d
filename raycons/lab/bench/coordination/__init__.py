"""Locks and rate limits.

locks      acquiring and releasing a lock
handover   the time until a killed holder's lock passes to the next process
limiters   permits per second
"""
