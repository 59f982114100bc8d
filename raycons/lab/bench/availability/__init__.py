"""Measures the service that clients get while members fail or cannot reach each other.

failover                how long a fault of the serving member interrupts a client
faults                  injects these faults
node_failures           failovers after the loss of a Ray node
figure_16               simulates the elections in that figure of the Raft paper
partition               both sides of a partition
partition_report        the cases of `bench cap`, and its report
"""
