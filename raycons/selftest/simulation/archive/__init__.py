"""Successive clusters that use one archive, with the shipped archiver in virtual time.

bucket     the objects, and requests that are slow, lost, late or refused
disks      a cluster's state and log, with a real state machine and a member's guard
sites      hosts on which runs begin and end, with their clients
auditor    checks the invariants
run        one seed: its faults, and the final checks
"""
