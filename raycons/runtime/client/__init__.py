"""The client: sessions, routing, retries and leases. It depends on no feature.

shell              the asyncio client and its operations
driver             runs the core on asyncio, with connections and a timer
requests/          its core, without clock and I/O
claims/            its leases, and the claims under them
settings           its limits and timings
discovery          finds the members' addresses outside the group
timers             timers that tolerate a blocked event loop
shared_polls       merges identical long polls into one request
retrying           retries calls until the cluster is available
syncing            waits until the archive has all committed writes
names              the names of keys and claims, as bytes
paging             checks the page size of listings
blocking           the client for blocking code
background         the event loop that blocking code uses
calling_thread     runs the user's callbacks in the calling thread, not on that loop
direct             a connection that the calling thread uses without that loop
long_waits         tells a job's worker that a call is waiting, so that it can free its CPU
interrupts         acquires and releases resources safely under Ctrl-C
forwarding         derives blocking methods from their asyncio counterparts
notebooks          displays an asyncio handle in a notebook
not_picklable      explains why a handle cannot be pickled
"""
