"""The leases of a client, and its claims on names, of which features make locks and more.

leases        keeps leases alive, without clock and I/O
presence      the lease under which the client holds its claims
wanted        what a claim asks for
coordinator   connects these to the client
"""
