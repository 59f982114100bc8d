"""A naive model of the key-value store, which executes all committed commands in order.

It holds every version of every key, so it can check an answer at any revision. With the order of
the log, this is a complete check of linearizability: each operation has a place in one order (its
revision), its answer must equal the model's at that place, and an operation that began after
another had returned must have a later place.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection
from itertools import compress
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compact,
    Compare,
    CompareAndSwap,
    Delete,
    DeleteDeferred,
    DeleteDone,
    Failed,
    KeyValue,
    Put,
    PutDone,
    Range,
    RangeDone,
    Relation,
    SwapDone,
    Sweep,
    Target,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    DeferredWrite,
    ExpireDue,
    FencedWrite,
    LeasesRenewed,
    PutAttached,
    RenewLeases,
    Revoked,
)
from raycons.runtime.state_machines.kv.formats import (
    AnyOperation,
    AnyOperations,
    AnyResult,
    AnyResults,
)
from raycons.runtime.state_machines.kv.settings import too_large_failure

decode_operations = msgspec.msgpack.Decoder(AnyOperations).decode
_decode_results = msgspec.msgpack.Decoder(AnyResults).decode


class LinearizationPoint(NamedTuple):
    """Where an operation took effect."""

    entry: int  # the index of the entry that carried it
    revision: int  # the store's revision after it
    result: AnyResult


class Oracle:
    """The model, and where each operation took effect.

    The keys of `effects` are the operations' tokens: the unique values that they write or append.
    """

    def __init__(self, max_value_bytes: int) -> None:
        self._max_value_bytes = max_value_bytes
        self.revision = 0
        self.index = 0  # of the last executed entry
        self.effects: dict[bytes, LinearizationPoint] = {}
        self.erased: dict[int, int] = {}  # the number of keys of each range deletion
        # Called when a key with a time to live is deleted, which no client does.
        self.on_expired: Callable[[PutAttached], None] = lambda _: None
        self._time_us = 0  # replicated time
        self._expiries: dict[bytes, tuple[int, PutAttached]] = {}  # by key: its end, and its put
        self._present: dict[bytes, KeyValue] = {}
        self._versions: dict[bytes, list[tuple[int, KeyValue | None]]] = {}

    # --- commands ---------------------------------------------------------------------------------

    def on_applied(self, command: Command, answer: bytes) -> None:
        """Execute in the model a command that the first replica has just executed.

        Raises Violation if the replica's answer is wrong, or if an operation had taken effect
        before.
        """
        index, self._time_us = command.index, command.time_us
        operations = decode_operations(command.data)
        # No client sees the effects of housekeeping, but it may share an entry with expiries.
        visible = [not isinstance(each, Compact | Sweep | ApplyDeferred) for each in operations]
        if not any(visible):
            return
        self.index = index
        expected: list[AnyResult] = []
        for operation in compress(operations, visible):
            result = self._execute(operation)
            expected.append(result)
            unique = operation_token(operation)
            if unique is None:
                continue
            earlier = self.effects.get(unique)
            if earlier is not None:
                raise Violation(
                    "exactly-once",
                    f"{unique!r} took effect in entry {earlier.entry} and again in {index}",
                )
            self.effects[unique] = LinearizationPoint(index, self.revision, result)
        results = compress(_decode_results(answer), visible)
        got = tuple(map(self.with_expected_count, results, expected, strict=False))
        if got != tuple(expected):
            raise Violation(
                "machine-answers", f"entry {index}: the answer is {got}, not {tuple(expected)}"
            )

    def with_expected_count(self, got: Any, expected: Any) -> Any:
        """`got`, with the expected number of deleted keys where the answer leaves it open."""
        match got, expected:
            case DeleteDeferred(revision, deletion), DeleteDone(_, deleted):
                self.erased[deletion] = deleted
                return DeleteDone(revision, deleted)
            case TxnDone(_, _, results), TxnDone(_, _, others) if len(results) == len(others):
                return replace(
                    got, results=tuple(map(self.with_expected_count, results, others, strict=False))
                )
            case _:
                return got

    def _execute(self, operation: Any) -> AnyResult:
        match operation:
            case DeferredWrite(inner):
                return Oracle._execute(self, inner)
            case Put():
                self.revision += 1
                self._put(operation)
                return PutDone(self.revision)
            case PutAttached(put, 0, ttl_us):
                done = Oracle._execute(self, put)
                self._expiries[put.key] = self._time_us + ttl_us, operation
                return done
            case ExpireDue():
                expired = self._expire_keys()
                return Revoked(self.revision, expired)
            case RenewLeases(()):  # the leader only records the time
                return LeasesRenewed(())
            case Append():
                longer = self._append_as_put(operation)
                return longer if isinstance(longer, Failed) else Oracle._execute(self, longer)
            case Delete():
                deleted = self._delete_keys(_in_range(self._present, operation.key, operation.end))
                return DeleteDone(self.revision, deleted)
            case CompareAndSwap():
                pair = self._present.get(operation.key)
                current = None if pair is None else pair.value
                if current != operation.expect:
                    return SwapDone(self.revision, False)
                self.revision += 1
                self._put(Put(operation.key, operation.value))
                return SwapDone(self.revision, True)
            case Txn():
                return self._transact(operation)
            case Range():
                return self._read(operation, self.revision)
            case _:
                raise Violation("machine-answers", f"no client sent {operation}")

    def _append_as_put(self, append: Append) -> Put | Failed:
        """The put with the same effect as `append`, or the error."""
        pair = self._present.get(append.key)
        held = b"" if pair is None or pair.value is None else pair.value
        longer = held + append.value
        if len(longer) > self._max_value_bytes:
            return too_large_failure(append, len(held), self._max_value_bytes)
        return Put(append.key, longer)

    def _transact(self, txn: Txn) -> TxnDone | Failed:
        succeeded = all(self._holds(compare) for compare in txn.compares)
        branch: list[Put | Delete | Range] = []
        for operation in txn.then if succeeded else txn.otherwise:
            step = self._append_as_put(operation) if isinstance(operation, Append) else operation
            if isinstance(step, Failed):
                return step
            branch.append(step)
        before = self.revision
        changed = False
        results: list[PutDone | DeleteDone | RangeDone] = []
        for step in branch:
            # Every change of a transaction happens at the same revision.
            self.revision = before + 1
            if isinstance(step, Put):
                self._put(step)
                changed = True
                results.append(PutDone(self.revision))
            elif isinstance(step, Delete):
                keys = _in_range(self._present, step.key, step.end)
                self._remove(keys)
                changed = changed or bool(keys)
                self.revision = before + changed
                results.append(DeleteDone(self.revision, len(keys)))
            else:
                self.revision = before + changed
                results.append(self._read(step, self.revision))
        self.revision = before + changed
        return TxnDone(self.revision, succeeded, tuple(results))

    def _holds(self, compare: Compare) -> bool:
        pair = self._present.get(compare.key)
        left: int | bytes | None
        if compare.target == Target.VALUE:
            left = None if pair is None else pair.value
        elif compare.target == Target.VERSION:
            left = 0 if pair is None else pair.version
        elif compare.target == Target.CREATE_REVISION:
            left = 0 if pair is None else pair.create_revision
        else:
            left = 0 if pair is None else pair.mod_revision
        if compare.relation == Relation.EQUAL:
            return left == compare.operand
        if compare.relation == Relation.NOT_EQUAL:
            return left != compare.operand
        raise Violation("machine-answers", f"no client compares by {compare.relation}")

    def _put(self, put: Put) -> None:
        before = self._present.get(put.key)
        created = self.revision if before is None else before.create_revision
        version = 1 if before is None else before.version + 1
        self._set(put.key, KeyValue(put.key, put.value, created, self.revision, version))

    def _delete_keys(self, keys: list[bytes]) -> int:
        """Delete the keys at one revision; returns their number."""
        self.revision += bool(keys)
        self._remove(keys)
        return len(keys)

    def _expire_keys(self) -> bool:
        """Delete the expired keys; returns whether there were any."""
        keys = [key for key, (end_us, _) in self._expiries.items() if end_us < self._time_us]
        return self._delete_keys(keys) > 0

    def _remove(self, keys: list[bytes]) -> None:
        for key in keys:
            self._set(key, None)

    def _set(self, key: bytes, pair: KeyValue | None) -> None:
        expiry = self._expiries.pop(key, None)
        if pair is None:
            del self._present[key]
            if expiry is not None:
                self.on_expired(expiry[1])
        else:
            self._present[key] = pair
        self._versions.setdefault(key, []).append((self.revision, pair))

    # --- questions --------------------------------------------------------------------------------

    def _value_at(self, key: bytes, revision: int) -> KeyValue | None:
        versions = self._versions.get(key)
        if not versions:
            return None
        if versions[-1][0] <= revision:  # the usual case: a read of the newest version
            return versions[-1][1]
        place = bisect_right(versions, revision, key=lambda version: version[0])
        return versions[place - 1][1] if place else None

    def _read(self, question: Range, revision: int) -> RangeDone:
        keys = _in_range(self._versions, question.key, question.end)
        found = [self._value_at(key, revision) for key in keys]
        pairs = tuple(pair for pair in found if pair is not None)
        return RangeDone(revision, pairs, len(pairs), False)

    def check_read(self, question: Range, got: RangeDone) -> None:
        """Check that the store held `got` at the revision that the answer names."""
        if got.revision > self.revision:
            raise Violation(
                "linearizability",
                f"a read saw revision {got.revision}, but only {self.revision} is committed",
            )
        expected = self._read(question, got.revision)
        if got != expected:
            raise Violation("linearizability", f"a read returned {got}, not {expected}")


def _in_range(keys: Collection[bytes], start: bytes, end: bytes | None) -> list[bytes]:
    if end is None:
        return [start] if start in keys else []
    return sorted(key for key in keys if key >= start and (not end or key < end))


def operation_token(operation: AnyOperation) -> bytes | None:
    """The unique value that identifies a client's operation; None for reads."""
    match operation:
        case Put() | CompareAndSwap() | Append():
            return operation.value
        case Txn():
            written = [step.value for step in operation.then if isinstance(step, Put | Append)]
            return written[0] if written else None
        case PutAttached(put):
            return put.value
        case FencedWrite(_, inner) | DeferredWrite(inner):
            return operation_token(inner)
        case _:
            return None
