"""The archiver: a Ray actor on the head, which alone calls the bucket.

actor       the actor's class and name
messages    the arguments and the progress of a start
process     its life: starts, its own restart, and the end
hosts       starts, sets aside and creates members, for `core.takeover`
aside       moves outdated stores out of the way
scratch     holds the archived state while it is rebuilt
destruction what `stop(destroy=True)` does with the archive
members     reads the members' log, and reports to them
summaries   keeps the progress of the batches in the archive
liveness    shows other processes of this host that a run lives
tasks       time and concurrency on asyncio
"""
