"""Rate limits: all programs together take at most so many permits in any window of time.

handles      limiters for asyncio and for blocking code
permit_pool  the permits that this process has on loan, without I/O
loans        borrows permits from the cluster, and gives them back
stats        the use of each limit, for monitoring
"""
