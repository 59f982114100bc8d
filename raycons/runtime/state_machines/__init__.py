"""Deterministic state machines, which apply a group's committed entries.

contract       the interface, and what a state machine must not do
sessions/      deduplicates retries, and passes each command to the state machine once
kv/            the key-value state machine: keys, leases, claims, queues and rate limits
journal        adds the stored form of a user's object to that machine
register       one key with its own deduplication, for CASPaxos
restored       turns the state in a backup into the first state of a new cluster
"""
