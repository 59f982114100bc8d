"""Durable actors: Ray actors whose state outlives their processes.

handles             `@raycons.durable`, and the handle of an actor
classes             checks that a class can be durable
edits               refuses a class that was edited without a new version
listing             lists, finds, restarts and deletes durable actors
host                the Ray actor
start               loads the state, or creates the object
runner              runs calls, with three threads
core                the runner's logic, without clock, threads and I/O
methods             the thread that runs the methods
order               keeps the order of each caller's calls
results             the latest results, which deduplicate repeated calls
outcomes            deduplicates the calls that changed nothing
codec               pickles the state, with links to the actor
fields              finds the fields that a call changed
sharing             finds the fields that share a mutable object
attributes          reads and writes an object's attributes
class_attributes    finds the class attributes that a call changed
maps                `Map`, which is stored key by key
storage             the state in the key-value store
waits               tracks the calls that a method is waiting for
deadlocks           finds methods that wait for each other
deadlock_detector   runs that search on live actors
"""
