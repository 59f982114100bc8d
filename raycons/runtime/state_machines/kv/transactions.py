"""Transactions: one of two lists of operations, depending on comparisons, at one revision.

As in etcd, a transaction must not set a key twice, or both set and delete it, because a key has one
value at one revision. An append also sets its key: it appends to the value from before the
transaction. All checks happen before the first write, so a transaction is atomic. It is also
refused if its single-key reads exceed the size of an answer; ranges are truncated to the remaining
size.
"""

import operator
from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import groupby, pairwise, repeat
from typing import Any, TypeGuard

from raycons.runtime.state_machines.kv.attachments import Attachment
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compare,
    Delete,
    DeleteDeferred,
    DeleteDone,
    Failed,
    FailureCode,
    Put,
    PutDone,
    Range,
    RangeDone,
    Relation,
    Step,
    Target,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import DeferredWrite, FencedWrite
from raycons.runtime.state_machines.kv.mvcc.history_details import in_span
from raycons.runtime.state_machines.kv.mvcc.ranges import (
    PAIR_OVERHEAD_BYTES,
    pairs_bytes,
    read_range,
    validate_range,
)
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import HEADER_BYTES, unpack_numbers
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    appended_value,
    invalid_failure,
    validate_pair,
    validate_span,
)

_RESULT_BYTES = 32  # the size of an operation's result in an answer, without pairs

RELATIONS: dict[Relation, Callable[[Any, Any], bool]] = {
    Relation.EQUAL: operator.eq,
    Relation.NOT_EQUAL: operator.ne,
    Relation.LESS: operator.lt,
    Relation.GREATER: operator.gt,
}


def inner_txn(operation: object) -> Txn | None:
    """The transaction that an operation is, or that it fences or defers."""
    while isinstance(operation, DeferredWrite | FencedWrite):
        operation = operation.operation
    return operation if isinstance(operation, Txn) else None


def validate_txn(settings: KeyValueSettings, txn: Txn) -> Failed | None:
    """The reason why a transaction is invalid, or None.

    This checks both branches, so that it does not depend on the state.
    """
    return (
        _validate_compares(txn.compares)
        or _validate_writes(settings, txn.then)
        or _validate_writes(settings, txn.otherwise)
    )


def compares_hold(versions: MvccStore, txn: Txn) -> bool:
    """Whether all comparisons of a transaction hold."""
    return all(_compare_holds(versions, compare) for compare in txn.compares)


def apply_txn(versions: MvccStore, settings: KeyValueSettings, txn: Txn) -> TxnDone | Failed:
    """Carry out a valid transaction; increments `versions.revision` if it changes something."""
    succeeded = compares_hold(versions, txn)
    steps = txn.then if succeeded else txn.otherwise
    if _only_puts(steps) and _RESULT_BYTES * len(steps) <= settings.max_txn_read_bytes:
        versions.revision += 1
        versions.put_at_one_revision(steps, versions.revision)
        done = PutDone(versions.revision)
        return TxnDone(versions.revision, succeeded, (done,) * len(steps))
    branch: list[Put | Delete | Range] = []
    attachments: list[Attachment | None] = []  # of the keys that are appended to
    for operation in steps:
        if isinstance(operation, Append):
            pair = versions.get(operation.key)
            longer = appended_value(settings, operation, None if pair is None else pair.value)
            if isinstance(longer, Failed):
                return longer
            branch.append(Put(operation.key, longer))
            if pair is not None:
                attachments.append(versions.attachments.preserved(operation.key))
            continue
        if isinstance(operation, Range):
            refused = validate_range(versions, operation)
            if refused is not None:
                return refused
        branch.append(operation)
    room_bytes = _range_budget(versions, settings, branch)
    if isinstance(room_bytes, Failed):
        return room_bytes

    revision = versions.revision + 1
    now = versions.revision  # the current revision for the operations of the branch
    results: list[PutDone | DeleteDone | DeleteDeferred | RangeDone] = []
    for kind, alike in groupby(branch, type):
        if kind is Put:  # perhaps many thousands
            puts = [step for step in alike if isinstance(step, Put)]
            versions.put_at_one_revision(puts, revision)
            now = revision
            results += repeat(PutDone(revision), len(puts))
            continue
        for step in alike:
            match step:
                case Delete():
                    result = versions.delete_all(step, now, revision)
                    now = result.revision
                    results.append(result)
                case Range(_, None):
                    results.append(read_range(versions, settings, step, now))
                case Range():
                    room = min(room_bytes, settings.max_range_bytes)
                    found = read_range(versions, settings, step, now, room)
                    room_bytes -= pairs_bytes(found)
                    results.append(found)
    for attachment in filter(None, attachments):
        versions.attachments.attach(*attachment)
    versions.revision = now
    return TxnDone(now, succeeded, tuple(results))


def _only_puts(steps: Sequence[Step]) -> TypeGuard[Sequence[Put]]:
    """Whether these are puts, of which there may be a hundred thousand."""
    return {*map(type, steps)} == {Put}


def _range_budget(
    versions: MvccStore, settings: KeyValueSettings, branch: Sequence[Put | Delete | Range]
) -> int | Failed:
    """The room for ranges next to the single-key reads, or the reason to refuse the transaction.

    If the branch also sets such a key, the longer of its two values counts.
    """
    bound = settings.max_txn_read_bytes
    size_bytes = _RESULT_BYTES * len(branch)
    reads = [step for step in branch if isinstance(step, Range) and step.end is None]
    written: dict[bytes, int] = {}
    if reads:
        written = {put.key: len(put.key) + len(put.value) for put in branch if isinstance(put, Put)}
    for step in reads:
        found = pairs_bytes(read_range(versions, settings, step, 0))
        size_bytes += max(found, written.get(step.key, 0) + PAIR_OVERHEAD_BYTES)
    if size_bytes > bound:
        return Failed(
            FailureCode.ANSWER_TOO_LARGE,
            bound,
            f"the transaction would read {size_bytes} bytes, and its answer has room for {bound}; "
            "nothing was done: read fewer keys in it, and the others by themselves",
        )
    # A range ends with the pair that exceeds its room.
    return bound - size_bytes - settings.max_key_bytes - settings.max_value_bytes


def _validate_compares(compares: Sequence[Compare]) -> Failed | None:
    for compare in compares:
        if not compare.key:
            return invalid_failure("the key of a comparison is empty; a key has at least one byte")
        is_number, key = isinstance(compare.operand, int), compare.key[:64]
        if compare.target is Target.VALUE and is_number:
            return invalid_failure(f"the value of {key!r} is compared with a number")
        if compare.target is not Target.VALUE and not is_number:
            return invalid_failure(f"a number of {key!r} is compared with something else")
    return None


def _validate_writes(settings: KeyValueSettings, branch: Sequence[Step]) -> Failed | None:
    """The reason why the operations of a branch cannot share a revision, or None."""
    if _only_puts(branch) and _are_valid_puts(settings, branch):
        return None
    keys: list[bytes] = []
    deletes: list[Delete] = []
    max_key_bytes, max_value_bytes = settings.max_key_bytes, settings.max_value_bytes
    for operation in branch:
        if isinstance(operation, Put | Append):
            key = operation.key
            keys.append(key)
            if 0 < len(key) <= max_key_bytes and len(operation.value) <= max_value_bytes:
                continue
            refused = validate_pair(settings, key, operation.value)
        else:
            refused = validate_span(operation.key, operation.end)
            if isinstance(operation, Delete):
                deletes.append(operation)
        if refused is not None:
            return refused
    if len({*keys}) < len(keys):
        twice = next(key for key, following in pairwise(sorted(keys)) if key == following)
        return invalid_failure(f"the transaction sets the key {twice[:64]!r} twice")
    if not deletes:
        return None
    keys.sort()
    for delete in deletes:
        nearest = bisect_left(keys, delete.key)
        if nearest < len(keys) and in_span((delete.key, delete.end), keys[nearest]):
            return invalid_failure(
                f"the transaction both sets and deletes the key {keys[nearest][:64]!r}"
            )
    return None


def _are_valid_puts(settings: KeyValueSettings, puts: Sequence[Put]) -> bool:
    """Whether the keys and values have valid sizes, and no key is set twice."""
    keys = [put.key for put in puts]
    sizes = [*map(len, keys)]
    return (
        min(sizes) > 0
        and max(sizes) <= settings.max_key_bytes
        and max([len(put.value) for put in puts]) <= settings.max_value_bytes
        and len({*keys}) == len(keys)
    )


def _compare_holds(versions: MvccStore, compare: Compare) -> bool:
    record = versions.record(compare.key)  # `get` would copy the value
    actual: int | bytes | None
    if compare.target is Target.VALUE:
        actual = None if record is None else record[HEADER_BYTES:]
    else:
        mod, create, version = (0, 0, 0) if record is None else unpack_numbers(record)
        actual = (version, create, mod)[compare.target - Target.VERSION]
    # An absent value is neither less nor greater than anything.
    has_order = actual is not None and type(actual) is type(compare.operand)
    is_defined = has_order or compare.relation in (Relation.EQUAL, Relation.NOT_EQUAL)
    return is_defined and RELATIONS[compare.relation](actual, compare.operand)
