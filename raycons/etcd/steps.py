"""Turns requests that write into steps of a transaction, with etcd's checks in etcd's order.

All functions raise StatusError.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from raycons.client.settings import ClientSettings
from raycons.etcd import statuses
from raycons.etcd.ranges import query_for, span_of
from raycons.etcd.schema import Message
from raycons.etcd.server.contract import Code, StatusError
from raycons.machines.kv.commands import Relation
from raycons.machines.kv.etcd.messages import (
    MOST_DEEP,
    Condition,
    Remove,
    Set,
    Step,
    Subject,
    Transact,
)

_RELATIONS = (Relation.EQUAL, Relation.GREATER, Relation.LESS, Relation.NOT_EQUAL)
_OPERANDS = ("version", "create_revision", "mod_revision", "value", "lease")  # by `Subject`


def set_for(request: Message, limits: ClientSettings) -> Set:
    """The step of a put."""
    key, value, lease = request.key, request.value, request.lease
    if not key:
        raise StatusError(statuses.EMPTY_KEY)
    if request.ignore_value and value:
        raise StatusError(statuses.VALUE_PROVIDED)
    if request.ignore_lease and lease:
        raise StatusError(statuses.LEASE_PROVIDED)
    if len(key) > limits.max_key_bytes or len(value) > limits.max_value_bytes:
        raise StatusError(statuses.TOO_LARGE)
    return Set(key, value, lease, request.prev_kv, request.ignore_value, request.ignore_lease)


def remove_for(request: Message) -> Remove:
    """The step of a deletion."""
    return Remove(*span_of(request), request.prev_kv)


def transaction_for(request: Message, limits: ClientSettings, most_ops: int) -> Transact:
    """The transaction; both of its branches are checked."""
    transaction = _transaction(request, limits, most_ops, MOST_DEEP)
    _changes(transaction.then)
    _changes(transaction.otherwise)
    return transaction


def _transaction(request: Message, limits: ClientSettings, most_ops: int, levels: int) -> Transact:
    ops = max(len(request.compare), len(request.success), len(request.failure))
    if ops > most_ops or not levels:
        raise StatusError(statuses.TOO_MANY_OPS)

    def step(op: Message) -> Step:
        match op.WhichOneof("which"):
            case "request_put":
                return set_for(op.request_put, limits)
            case "request_range":
                return query_for(op.request_range)
            case "request_delete_range":
                return remove_for(op.request_delete_range)
            case "request_txn":
                return _transaction(op.request_txn, limits, most_ops - ops, levels - 1)
            case _:
                raise StatusError(statuses.KEY_NOT_FOUND)  # as etcd does

    conditions = tuple(map(_condition, request.compare))
    return Transact(conditions, (*map(step, request.success),), (*map(step, request.failure),))


def _condition(compare: Message) -> Condition:
    span, target, result = span_of(compare), compare.target, compare.result
    if not (0 <= target < len(_OPERANDS) and 0 <= result < len(_RELATIONS)):
        text = f"there is no comparison with the target {target} and the result {result}"
        raise StatusError(statuses.own(Code.INVALID_ARGUMENT, text))
    operand = getattr(compare, _OPERANDS[target])
    return Condition(*span, Subject(target), _RELATIONS[result], operand)


def _changes(steps: Sequence[Step]) -> tuple[set[bytes], list[Remove]]:
    """The keys that these steps may set, and their deletions; no key may be in two of them."""
    keys: set[bytes] = set()
    removals = [step for step in steps if isinstance(step, Remove)]
    for step in steps:
        if isinstance(step, Transact):
            then, otherwise = _changes(step.then), _changes(step.otherwise)
            _add(keys, sorted(then[0] | otherwise[0]), removals)  # only one branch is taken
            removals += then[1] + otherwise[1]
    _add(keys, sorted(step.key for step in steps if isinstance(step, Set)), removals)
    return keys, removals


def _add(keys: set[bytes], added: list[bytes], removals: list[Remove]) -> None:
    expected = len(keys) + len(added)
    keys.update(added)
    if len(keys) < expected or any(_deletes(removal, added) for removal in removals):
        raise StatusError(statuses.DUPLICATE_KEY)


def _deletes(removal: Remove, keys: list[bytes]) -> bool:
    nearest = bisect_left(keys, removal.key)
    if nearest == len(keys):
        return False
    if removal.end is None:
        return keys[nearest] == removal.key
    return not removal.end or keys[nearest] < removal.end
