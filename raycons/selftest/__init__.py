"""The campaigns in which raycons tests itself. They build on `lab`, which never imports them.

simulation/       `raycons simulate`: random faults in virtual time, with invariants and models
mutants/          `raycons mutants`: planted bugs, which those checks must find
model_checking/   `raycons explore`: exhaustive search of small state spaces
atomic_commit/    two-phase, three-phase and Paxos Commit, for that search
chaos/            `raycons chaos`: random faults in a real cluster under load
"""
