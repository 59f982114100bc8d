"""The client: sessions, routing, retries and leases. It knows no feature.

shell              the client for asyncio: its operations
driver             its connections, its timer and its end
requests/          its core, without clock and I/O
claims/            its leases, and the claims under them
settings           its limits and timings
discovery          finds the members' addresses outside the group
timers             timers for a loop that may be held up
shared_polls       sends equal questions once
retrying           calls that wait as long as it takes
syncing            waits until the archive has what is committed
names              the names of keys and claims, as bytes
paging             the size of a page in listings
blocking           the client for blocking code
background         its event loop
calling_thread     runs the user's code in the thread that waits, not on that loop
direct             its connection on which a thread sends by itself
long_waits         reports calls that wait to a batch's worker, which frees its CPU
interrupts         what a thread acquires although it can be interrupted
forwarding         blocking methods that only call their asyncio twins
notebooks          how a handle for asyncio shows itself there
not_picklable      which handles can be pickled
"""
