"""Turns requests that write into steps of a transaction, with etcd's checks in etcd's order.

All functions raise StatusError.
"""

from bisect import bisect_left
from collections.abc import Sequence

from raycons.features.etcd import statuses
from raycons.features.etcd.ranges import key_range_of, query_for
from raycons.features.etcd.schema import Message
from raycons.features.etcd.server.contract import Code, StatusError
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.state_machines.kv.commands import Relation
from raycons.runtime.state_machines.kv.etcd.messages import (
    HIDDEN,
    MAX_DEPTH,
    CompareTarget,
    EtcdCompare,
    EtcdDelete,
    EtcdPut,
    EtcdTxn,
    Step,
)
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.state_machines.kv.mvcc.history_details import in_span

_RELATIONS = (Relation.EQUAL, Relation.GREATER, Relation.LESS, Relation.NOT_EQUAL)
_OPERANDS = ("version", "create_revision", "mod_revision", "value", "lease")  # by `CompareTarget`


def check_writable(key: bytes) -> bytes:
    """A key that clients may change; those of raycons itself hold programs that it runs."""
    if not key:
        raise StatusError(statuses.EMPTY_KEY)
    if key.startswith(INTERNAL):
        raise StatusError(statuses.INTERNAL_KEY)
    return key


def put_step(request: Message, limits: ClientSettings) -> EtcdPut:
    """The step of a put."""
    key, value, lease = check_writable(request.key), request.value, request.lease
    if request.ignore_value and value:
        raise StatusError(statuses.VALUE_PROVIDED)
    if request.ignore_lease and lease:
        raise StatusError(statuses.LEASE_PROVIDED)
    if len(key) > limits.max_key_bytes or len(value) > limits.max_value_bytes:
        raise StatusError(statuses.TOO_LARGE)
    return EtcdPut(key, value, lease, request.prev_kv, request.ignore_value, request.ignore_lease)


def delete_steps(request: Message) -> list[EtcdDelete]:
    """The steps of a deletion: two if it passes over the keys of raycons itself."""
    key, end = key_range_of(request)
    after = after_prefix(INTERNAL)
    spans = [(key, end)]
    if key.startswith(INTERNAL):
        if end is None or b"" < end <= after:
            raise StatusError(statuses.INTERNAL_KEY)
        spans = [(after, end)]
    elif key < INTERNAL and end is not None and not b"" < end <= INTERNAL:
        spans = [(key, INTERNAL), (after, end)]
    return [EtcdDelete(*span, request.prev_kv) for span in spans]


def transaction_for(request: Message, limits: ClientSettings, most_ops: int) -> EtcdTxn:
    """The transaction; both of its branches are checked."""
    transaction = _transaction(request, limits, most_ops, MAX_DEPTH)
    _changes(transaction.then)
    _changes(transaction.otherwise)
    return transaction


def _transaction(request: Message, limits: ClientSettings, most_ops: int, levels: int) -> EtcdTxn:
    ops = max(len(request.compare), len(request.success), len(request.failure))
    if ops > most_ops or not levels:
        raise StatusError(statuses.TOO_MANY_OPS)

    def steps(op: Message) -> Sequence[Step]:
        match op.WhichOneof("which"):
            case "request_put":
                return [put_step(op.request_put, limits)]
            case "request_range":
                return [query_for(op.request_range)]
            case "request_delete_range":
                return delete_steps(op.request_delete_range)
            case "request_txn":
                return [_transaction(op.request_txn, limits, most_ops - ops, levels - 1)]
            case _:
                raise StatusError(statuses.KEY_NOT_FOUND)  # as etcd does

    conditions = tuple(map(_condition, request.compare))
    then, otherwise = (
        tuple(step for op in branch for step in steps(op))
        for branch in (request.success, request.failure)
    )
    return EtcdTxn(conditions, then, otherwise)


def _condition(compare: Message) -> EtcdCompare:
    span, target, result = key_range_of(compare), compare.target, compare.result
    if not (0 <= target < len(_OPERANDS) and 0 <= result < len(_RELATIONS)):
        text = f"there is no comparison with the target {target} and the result {result}"
        raise StatusError(statuses.custom_status(Code.INVALID_ARGUMENT, text))
    operand = getattr(compare, _OPERANDS[target])
    return EtcdCompare(*span, CompareTarget(target), _RELATIONS[result], operand)


def compares_hidden_values(step: Step) -> bool:
    """Whether a condition, also of an inner transaction, may test a value below `HIDDEN`."""
    if not isinstance(step, EtcdTxn):
        return False
    return any(
        each.key.startswith(HIDDEN) or in_span((each.key, each.end), HIDDEN)
        for each in step.conditions
        if each.subject is CompareTarget.VALUE
    ) or any(map(compares_hidden_values, step.then + step.otherwise))


def _changes(steps: Sequence[Step]) -> tuple[set[bytes], list[EtcdDelete]]:
    """The keys that these steps may set, and their deletions; no key may be in two of them."""
    keys: set[bytes] = set()
    removals = [step for step in steps if isinstance(step, EtcdDelete)]
    for step in steps:
        if isinstance(step, EtcdTxn):
            then, otherwise = _changes(step.then), _changes(step.otherwise)
            _add(keys, sorted(then[0] | otherwise[0]), removals)  # only one branch is taken
            removals += then[1] + otherwise[1]
    _add(keys, sorted(step.key for step in steps if isinstance(step, EtcdPut)), removals)
    return keys, removals


def _add(keys: set[bytes], added: list[bytes], removals: list[EtcdDelete]) -> None:
    expected = len(keys) + len(added)
    keys.update(added)
    if len(keys) < expected or any(_deletes_any(removal, added) for removal in removals):
        raise StatusError(statuses.DUPLICATE_KEY)


def _deletes_any(removal: EtcdDelete, keys: list[bytes]) -> bool:
    nearest = bisect_left(keys, removal.key)
    if nearest == len(keys):
        return False
    if removal.end is None:
        return keys[nearest] == removal.key
    return not removal.end or keys[nearest] < removal.end
