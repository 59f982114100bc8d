"""An estimate of the stored bytes that an operation would read, return or copy to the history."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Any

from raycons.machines.contract import State, Table
from raycons.machines.kv.attachments import Attachments
from raycons.machines.kv.commands import Append, Compare, CompareAndSwap, Delete, Put, Range, Txn
from raycons.machines.kv.coordination import (
    DeferredWrite,
    FencedWrite,
    PutAttached,
    RevokeLease,
    WriteWithTtl,
)
from raycons.machines.kv.etcd.messages import (
    EtcdCompare,
    EtcdDelete,
    EtcdLeaseRevoke,
    EtcdPut,
    EtcdRange,
    EtcdTxn,
)
from raycons.machines.kv.formats import AnyOperation
from raycons.machines.kv.keys import PAIR, current_bounds
from raycons.machines.kv.queues.messages import QueueTransaction

MAX_RECORDS = 64  # examined for one operation, so that the estimate itself is cheap

_KEYS = frozenset((Put, Append, CompareAndSwap, Compare, EtcdPut))
_RANGES = frozenset((Delete, Range, EtcdDelete, EtcdRange, EtcdCompare))
_WRAPPERS = frozenset((DeferredWrite, FencedWrite, WriteWithTtl, QueueTransaction))


def touched_bytes(state: State, operation: AnyOperation, enough: int) -> int:
    """The size of the first present records that the operation names; counts up to `enough`."""
    size_bytes = 0
    for record in islice(_records(state, operation), MAX_RECORDS):
        if record is not None:
            size_bytes += len(record)
            if size_bytes >= enough:
                break
    return size_bytes


def _records(state: State, asked: Any) -> Iterator[bytes | None]:
    kind = type(asked)
    if kind in _KEYS or (kind in _RANGES and asked.end is None):
        yield state.get(Table.CURRENT, PAIR + asked.key)
    elif kind in _RANGES:
        yield None  # an empty range also takes time
        rows = state.scan(Table.CURRENT, *current_bounds(asked.key, asked.end))
        limit = asked.limit if isinstance(asked, Range) else 0
        for _, record in islice(rows, limit) if 0 < limit < MAX_RECORDS else rows:
            yield record
    elif kind in _WRAPPERS:
        yield from _records(state, asked.operation)
    elif kind is PutAttached:
        yield from _records(state, asked.put)
    elif kind is Txn or kind is EtcdTxn:
        yield None  # which also limits the depth of nested transactions
        compares = asked.compares if kind is Txn else asked.conditions
        for step in chain(compares, asked.then, asked.otherwise):
            yield from _records(state, step)
    elif kind is RevokeLease or kind is EtcdLeaseRevoke:
        lease = asked.lease if kind is RevokeLease else asked.name  # its id, unless a client chose
        for key in Attachments(state).keys_of_lease(lease) if lease > 0 else ():
            yield state.get(Table.CURRENT, PAIR + key)
