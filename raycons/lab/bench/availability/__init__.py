"""Measures the service that clients get while members fail or cannot reach each other.

failover                how long a fault of the serving member interrupts a client
faults                  injects these faults
phases                  splits an interruption into phases
node_failures           failovers after the loss of a Ray node
elections               simulated elections, compared with the Raft paper's
partition               both sides of a partition
partition_records       saves the requests during a partition, for a report
partitioned_transport   cuts a client off from some members
"""
