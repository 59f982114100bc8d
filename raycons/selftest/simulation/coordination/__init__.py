"""Clients that share locks, queues and watches, under all faults of the simulator.

client_pool      creates them, with their checks
lock_clients     a client's process, which pauses and crashes
lock_workload    its callers, which claim, work and release
queue_producer   puts items with priorities, delays and keys, and proposes ticks
watcher          watches, stops and resumes
records          the data of the model, and the model of one queue
model            a model of leases and claims, which executes all committed commands
queue_model      the operations of queues and schedules in the model
queue_checker    checks the promises of a queue without the model
lease_checker    compares the clients' view of their leases with the group's
"""
