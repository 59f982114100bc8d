"""The client without clock, tasks and I/O: it finds the leader, batches, and retries.

core                the events that it takes, and its outputs
pending             the operations that have not ended
calls               the requests that contain them
outbox              forms calls, and sends their attempts
spacing             delays frames if the group has too few slots for them
attempts            which call went to which member
routing             selects the member, and backs off
probing             measures the members of a group without a leader
follower_reads      reads that any member may answer
replies             handles the members' messages
outcome             selects the error of a failed operation
wording             rewords the messages that replicas store
receivers           passes an outcome to its caller
direct_calls        first attempts that a thread sends by itself
session             the numbers that deduplicate commands
session_keeper      opens and renews the session
discovery_schedule  when to look for the members' addresses
deadlines           many deadlines with one timer
"""
