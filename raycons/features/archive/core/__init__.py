"""The archive's logic. It has no clock and does no I/O, so the simulator can run it.

contract       the interfaces of the bucket, the cluster and the clock
format         the names and contents of the objects
claims         decides which run owns the archive
chain          selects the snapshot and the segments that make up the state
writer         writes the segments, snapshots and heartbeats of one run
reader         reads a chain
status         reads an archive's status, without Ray
retrying       retries a start's requests while the bucket is unavailable
takeover       begins a run, rejoins one, and destroys the archive
"""
