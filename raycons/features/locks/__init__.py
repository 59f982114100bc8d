"""Locks, semaphores, read-write locks, elections and leases.

A lock is a claim under the lease of its client (`raycons.runtime.client.claims`).

handles         locks and elections for asyncio
callers         tracks each thread's or task's claim, if several share a lock object
lease           leases for asyncio
blocking        locks, elections and leases for blocking code
any_loop        the locks of an asyncio handle that came from another process
claimants       the programs that hold a lock, or wait for one
blocked_loops   warns of a blocking lock that is held across an `await`
"""
