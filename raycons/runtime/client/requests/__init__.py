"""The client without clock, tasks and I/O: it finds the leader, batches, and retries.

core                the entry point: events in, effects out
pending             the unfinished operations
calls               the requests that contain them
outbox              forms calls, and sends their attempts
attempts            tracks which call was sent to which member
routing             selects the member, and backs off
probing             measures the members' latency, to use the nearest one
follower_reads      reads that any member may answer
query_retries       limits the attempts of a query that runs the user's code
replies             handles the members' messages
outcome             selects the error of a failed operation
receivers           passes an outcome to its caller
direct_calls        first attempts that bypass the queues, for threads and the fast path
fast_path           an operation that is alone in its client
session             the numbers that deduplicate commands
session_keeper      opens and renews the session
discovery_schedule  decides when to look up the members' addresses
deadlines           many deadlines with one timer
"""
