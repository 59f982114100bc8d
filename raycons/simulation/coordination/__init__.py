"""Clients that share locks, semaphores and watches, under all faults of the simulator.

scenario     what a seed draws for these clients
contenders   clients that claim, release, watch, pause and crash
suppliers    what they put into a queue: items with priorities, delays and keys, and ticks
model        a model of leases and claims, which executes all committed commands
queues       the same with queues and schedules
queue checker      checks the promises of a queue
lease checker      compares what clients assume with what the group has decided
"""
