"""Fault injection, which Jepsen calls the nemesis.

faults                draws each fault, injects it and heals it
partitions            the shapes of partitions
leader_failures       leaders fail in a row, with their proposals on a minority
impostors             processes that use a member's id with another disk
reconfiguration       adds, replaces and removes members
log_reconfiguration   the same for groups with a leader, which it also transfers
healed_quorum         chooses the quorum that must make progress while others stay faulty
"""
