"""Locks and rate limits.

locks      acquiring and releasing a lock
handover   how soon a killed holder's lock passes on
limiters   permits a second
"""
