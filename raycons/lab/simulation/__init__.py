"""The simulator runs the shipped engine and client core on virtual time, networks and disks.

world           virtual time, scheduled events and seeded randomness
environment/    clocks, disks and the network
processes/      members and clients around the shipped code

scenario        the sizes, timings and faults of a run, and how a seed draws them
lock_scenario   the same for the clients of locks, queues and watches
quorums         the shapes of quorums, counted without the shipped code
byte_limits     lowers the limits at which members apply backpressure
buggify         rare but legal choices at marked points of the shipped code

tracing         records what the members do, for charts
by_hand         single-decree Paxos, one message at a time
elections       figure 16 of the Raft paper
merging         replicas that accept writes during a partition, and merge them
"""
