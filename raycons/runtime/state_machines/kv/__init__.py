"""The key-value state machine: etcd v3's data model.

machine           applies commands
commands          the operations on keys, and their results
coordination      the operations on leases, claims and queues
format3           the operations that format 3 added
objects           the operations on a user's object
formats           lists the operations of each format
settings          the store's limits
decoding          decodes a long command in steps
keys              the layout of the state
records           the format of a value
mvcc/             versioned pairs, and their history
writes            puts and deletions
transactions      conditional lists of operations
deletion_size     how much a command would delete
touched_size      how much an operation would read or copy
leases            grants, renews and expires leases
attachments       the keys that expire with a lease, or at a set time
expiry_clock      counts the stops of the cluster, for keys and items that expire
owners            the connected clients that hold leases
checkpoints       entries that only record the time
claims            claims on names, on which locks are built
claim_operations  the operations on them
claim_records     their stored form
long_polls        answers long polls for changes and claims
waiters           the polls that are waiting for a change
queues/           queues and schedules
rate_limits/      rate limits
etcd/             the operations of the gateways
stats/            counts for monitoring
"""

from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

__all__ = ["KeyValueMachine", "KeyValueSettings"]
