"""The leases of a client, and its claims on names, of which features make locks and more.

leases         keeps leases alive, without clock and I/O
claim_handle   what the client knows of a claim
claim_session  the lease under which the client holds its claims
claim_request  what a claim asks for
acquiring      waits for a claim, with asyncio
direct_claims  the first attempts that threads of blocking code send by themselves
lease_manager  connects these to the client
"""
