"""The simulator runs the shipped engine and client core on virtual time, networks and disks.

world              virtual time, scheduled events and seeded randomness
scenario           the sizes, timings and faults that a seed draws
byte_limits        lowers the limits at which members apply backpressure
phases             the phases of a seed: faults, a healed quorum, full recovery
run                one seed of Raft or MultiPaxos
protocols          how to draw and run a seed of each protocol
campaign           many seeds, in several processes
rare_events        the events that a campaign should reach
shrink             reduces a failing seed to the faults that it needs
determinism        checks that a seed runs the same way in every process

environment/       clocks, disks and the network
processes/         members and clients around the shipped code
nemesis/           faults, and changes of members
checks/            invariants, and the model of the store
coordination/      clients and checks for locks, leases, queues and watches
caspaxos/          runs of CASPaxos
transactions/      runs of transactions over databases
archive/           runs of clusters that share an archive
objects/           runs of groups that replicate a user's class
mutants/           planted bugs, which the checks must find
model_checking/    exhaustive search of small state spaces
atomic_commit/     two-phase, three-phase and Paxos Commit, for that search

tracing            records what the members do, for charts
log_tracing        records how their logs change
by_hand            single-decree Paxos, one message at a time
elections          figure 16 of the Raft paper
merging            replicas that accept writes during a partition, and merge them
"""
