"""The archive's decisions. They have no clock and no I/O, and the simulator runs them.

contract       the bucket, the cluster and the time that they are given
format         the names and contents of the objects
claims         who owns the archive
chain          which objects make up the state
writer         segments, snapshots and heartbeats of one run
housekeeping   the entries for which the writer need not hurry
reader         reads a chain
status         what an archive shows to a person, without a Ray
retrying       repeats the requests of a start while the bucket is away
takeover       begins a run, rejoins one, and destroys the archive
"""
