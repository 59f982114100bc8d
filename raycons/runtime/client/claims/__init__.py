"""A client's leases, and its claims on names. Locks and queue items are built on claims.

leases         keeps leases alive, without clock and I/O
claim_handle   the client's view of a claim
claim_session  the lease under which the client holds its claims
claim_request  the parameters of a claim
acquiring      waits for a claim, with asyncio
direct_claims  the fast path, on which the calling thread sends the first attempt
lease_manager  connects these to the client
"""
