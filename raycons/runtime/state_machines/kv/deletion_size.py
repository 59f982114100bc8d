"""The size of what a command would delete, and so would copy to the history."""

from collections.abc import Iterable, Iterator

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import Delete, Txn
from raycons.runtime.state_machines.kv.coordination import DeferredWrite, FencedWrite
from raycons.runtime.state_machines.kv.etcd.messages import EtcdDelete, EtcdTxn, Step
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.kv.keys import PAIR, current_bounds
from raycons.runtime.state_machines.kv.mvcc.versions import AT_ONCE_BYTES
from raycons.runtime.state_machines.kv.queues.messages import QueueTransaction


def deleted_bytes(state: State, operations: Iterable[AnyOperation], enough: int) -> int:
    """The size of the present records that the operations may delete; counts up to `enough`.

    What they leave for later does not count: it is deleted when the disks have room.
    """
    size_bytes = 0
    for delete, defers in _deletions(operations):
        if delete.end is None:
            size_bytes += len(state.get(Table.CURRENT, PAIR + delete.key) or b"")
        elif defers:
            found = _bytes_between(state, delete.key, delete.end, AT_ONCE_BYTES + 1)
            size_bytes += found if found <= AT_ONCE_BYTES else 0
        else:
            size_bytes += _bytes_between(state, delete.key, delete.end, enough - size_bytes)
        if size_bytes >= enough:
            break
    return size_bytes


def _bytes_between(state: State, key: bytes, last: bytes, enough: int) -> int:
    size_bytes = 0
    start, end = current_bounds(key, last)
    for _, record in state.scan(Table.CURRENT, start, end) if start < end else ():
        size_bytes += len(record)
        if size_bytes >= enough:
            break
    return size_bytes


def _deletions(
    operations: Iterable[AnyOperation | Step], defers: bool = False
) -> Iterator[tuple[Delete, bool]]:
    """The deletions, each with whether it may leave the work for later."""
    for operation in operations:
        match operation:
            case Delete():
                yield operation, defers
            case EtcdDelete(key, end):
                yield Delete(key, end), True
            case Txn(_, then, otherwise) | EtcdTxn(_, then, otherwise):
                yield from _deletions((*then, *otherwise), defers)
            case FencedWrite(_, inner) | QueueTransaction(inner):
                yield from _deletions((inner,), defers)
            case DeferredWrite(inner):
                yield from _deletions((inner,), defers=True)
