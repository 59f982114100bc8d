"""Transactions over databases.

transfers   transfers between two servers, beside plain two-phase commit
postgres    starts these servers
"""
