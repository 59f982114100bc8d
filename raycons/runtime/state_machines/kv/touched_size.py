"""An estimate of the stored bytes that an operation would read, return or copy to the history."""

from collections.abc import Iterator, MutableMapping
from itertools import chain, islice
from typing import Any

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import Attachments
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compare,
    CompareAndSwap,
    Delete,
    Put,
    Range,
    Target,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    FencedWrite,
    PutAttached,
    RevokeLease,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    CompareTarget,
    EtcdCompare,
    EtcdDelete,
    EtcdLeaseRevoke,
    EtcdPut,
    EtcdRange,
    EtcdTxn,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.kv.keys import PAIR, current_bounds
from raycons.runtime.state_machines.kv.queues.messages import QueueTransaction

MAX_RECORDS = 64  # examined for one operation, so that the estimate itself is cheap

# Keys whose numbers were compared a moment ago. That only loads a record, which is then cached.
ComparedKeys = MutableMapping[bytes, None]

_KEYS = frozenset((Put, Append, CompareAndSwap, Compare, EtcdPut))
_RANGES = frozenset((Delete, Range, EtcdDelete, EtcdRange, EtcdCompare))
_WRAPPERS = frozenset((DeferredWrite, FencedWrite, WriteWithTtl, QueueTransaction))
_NOTHING = b"", None


def touched_bytes(
    state: State, operation: AnyOperation, enough: int, compared: ComparedKeys
) -> int:
    """The size of the first present records that the operation names; counts up to `enough`.

    Each record counts once. Comparisons of numbers skip the keys in `compared`, and add their own.
    """
    size_bytes = 0
    counted: set[bytes] = set()
    for stored_key, record in islice(_records(state, operation, compared), MAX_RECORDS):
        if record is not None and stored_key not in counted:
            counted.add(stored_key)
            size_bytes += len(record)
            if size_bytes >= enough:
                break
    return size_bytes


def _records(
    state: State, asked: Any, compared: ComparedKeys
) -> Iterator[tuple[bytes, bytes | None]]:
    kind = type(asked)
    if (kind is Compare or kind is EtcdCompare) and _compares_one_number(asked):
        record = None if asked.key in compared else state.get(Table.CURRENT, PAIR + asked.key)
        if record is not None:
            compared[asked.key] = None
        yield PAIR + asked.key, record
    elif kind in _KEYS or (kind in _RANGES and asked.end is None):
        yield PAIR + asked.key, state.get(Table.CURRENT, PAIR + asked.key)
    elif kind in _RANGES:
        yield _NOTHING  # an empty range also takes time
        rows = state.scan(Table.CURRENT, *current_bounds(asked.key, asked.end))
        limit = asked.limit if isinstance(asked, Range) else 0
        yield from islice(rows, limit) if 0 < limit < MAX_RECORDS else rows
    elif kind in _WRAPPERS:
        yield from _records(state, asked.operation, compared)
    elif kind is PutAttached:
        yield from _records(state, asked.put, compared)
    elif kind is Txn or kind is EtcdTxn:
        yield _NOTHING  # which also limits the depth of nested transactions
        compares = asked.compares if kind is Txn else asked.conditions
        for step in chain(compares, asked.then, asked.otherwise):
            yield from _records(state, step, compared)
    elif kind is RevokeLease or kind is EtcdLeaseRevoke:
        lease = asked.lease if kind is RevokeLease else asked.name  # its id, unless a client chose
        for key in Attachments(state).keys_of_lease(lease) if lease > 0 else ():
            yield PAIR + key, state.get(Table.CURRENT, PAIR + key)


def _compares_one_number(asked: Compare | EtcdCompare) -> bool:
    if isinstance(asked, Compare):
        return asked.target is not Target.VALUE
    return asked.end is None and asked.subject is not CompareTarget.VALUE
