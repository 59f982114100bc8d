"""Runs seeds of random faults in the simulator, `raycons.lab.simulation`, and checks each step.

phases          the phases of a seed: faults, a healed quorum, full recovery
run             one seed of Raft or MultiPaxos
group           what the parts of a run share, and a member of any protocol
members         a member whose every step the invariants check, and a proxy leader
protocols       how to draw and run a seed of each protocol
campaign        many seeds, in several processes
rare_events     the events that a campaign should reach
shrink          reduces a failing seed to the faults that it needs
replay          traces the last seconds of a seed
determinism     checks that a seed runs the same way in every process

nemesis/        faults, and changes of members
checks/         invariants, and the model of the store
coordination/   clients and checks for locks, leases, queues and watches
caspaxos/       runs of CASPaxos
transactions/   runs of transactions over databases
archive/        runs of clusters that share an archive
objects/        runs of groups that replicate a user's class
"""
