"""The key-value state machine: etcd v3's data model.

machine           applies commands
commands          the operations on keys, and their results
coordination      those on leases, claims and queues
format3           those that format 3 added
formats           which format has which of them
settings          their limits
decoding          decodes a long command in steps
keys              the layout of the state
records           the format of a value
mvcc/             versioned pairs, and their history
writes            puts and deletions
transactions      conditional lists of them
deletion_size     how much a command would delete
touched_size      how much an operation would read or copy
leases            leases
attachments       the keys that end with a lease, or at a time
owners            the connected clients that hold leases
checkpoints       entries that only record the time
claims            claims on names, of which locks are made
claim_operations  the operations on them
claim_records     their stored form
long_polls        answers questions about changes and claims
waiters           those that wait for news
queues/           queues and schedules
rate_limits/      rate limits
etcd/             the operations of the gateways
stats/            counts for monitoring
"""

from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

__all__ = ["KeyValueMachine", "KeyValueSettings"]
