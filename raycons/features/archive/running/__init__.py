"""The archiver: a Ray actor on the head node, and the only process that accesses the bucket.

actor       the actor's class and name
messages    the arguments and the progress of a start
process     starts runs, resumes after its own restart, and shuts down
hosts       starts and creates members for `core.takeover`
aside       moves outdated stores out of the way
scratch     holds the archived state while it is rebuilt
destruction deletes the archive, for `stop(destroy=True)`
members     reads the members' log, and reports to them how much is archived
summaries   stores the progress of jobs in the archive
liveness    shows other processes on this host that a run is alive
tasks       implements the core's clock and tasks with asyncio
"""
