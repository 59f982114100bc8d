"""Rate limits: a maximum number of permits per sliding window, shared by all programs.

handles      limiters for asyncio and for blocking code
permit_pool  the permits that this process has borrowed, without I/O
loans        borrows permits from the cluster, and gives them back
stats        the use of each limit, for monitoring
"""
