"""Transactions over databases.

transfers   transfers between two servers, compared with plain two-phase commit
postgres    starts these servers
"""
