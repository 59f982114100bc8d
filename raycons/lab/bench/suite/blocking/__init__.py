"""Processes with one blocking call each, as Ray's tasks make them, on raycons and on its peers.

cases       the loads
callers     the calls of each system, through the client that its users have
processes   the processes that make them
measuring   a round
"""
