"""The process that runs an object, and the calls and queries that harm it.

host              what the machine needs from its process, and a version for the simulator
process_host      the version for members: threads, forks and the watchdog
garbage           decides when to look for cyclic garbage
skips             the calls that an operator has dropped, or may still drop
deaths            the file that names the call in which a process has died
isolated_queries  runs the second attempt of a query in a forked process
"""
