"""Transactions: operations to carry out if all conditions hold, and others if one does not.

    kv.txn().when(kv.key("a").version == 0)      # absent
            .then(kv.op.put("a", b"1"))
            .otherwise(kv.op.get("a"))
            .commit()

A transaction is atomic: all its changes have the same revision. `commit` sends it; nothing happens
before.
"""

import inspect
import reprlib
import warnings
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any, NamedTuple, NoReturn, Self

from msgspec.structs import replace

from raycons.errors import BadArgument, OutcomeUnknown
from raycons.features.kv.builder import OperationBuilder
from raycons.features.kv.entries import Entries, Entry, Key, Outcome, UnreadableEntry
from raycons.features.kv.internal_keys import around_internal, skips_internal
from raycons.features.kv.queue_steps import QueueTxnStep, TxnWithQueueSteps
from raycons.runtime.client.requests.calls import operation_bytes
from raycons.runtime.member.disk_space import SpaceFreeingTxn
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.commands import Relation, Target
from raycons.runtime.state_machines.kv.queues.messages import QueueTransactionDone
from raycons.util.formatting import brief
from raycons.util.numeric import whole_number


class Condition(NamedTuple):
    """A comparison, for `when`."""

    compare: commands.Compare

    def __bool__(self) -> NoReturn:
        # Without this, `a < x < b` and `if kv.key("a").version == 0` would silently be wrong.
        raise BadArgument(
            "a condition is evaluated by the store: pass it to when(); to combine conditions, "
            "pass several"
        )


class NumberOperand:
    """A key's version or revision, to compare with ==, !=, < or >; 0 if the key is absent."""

    __hash__ = None  # type: ignore[assignment]
    __array_ufunc__ = None  # a number of numpy on the left leaves the comparison to this class

    def __init__(self, key: bytes, target: Target) -> None:
        self._key = key
        self._target = target

    def __eq__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compare(Relation.EQUAL, other)

    def __ne__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compare(Relation.NOT_EQUAL, other)

    def __lt__(self, other: int) -> Condition:
        return self._compare(Relation.LESS, other)

    def __gt__(self, other: int) -> Condition:
        return self._compare(Relation.GREATER, other)

    def _compare(self, relation: Relation, other: object) -> Condition:
        number = whole_number(other)
        if number is None or not -(2**63) <= number < 2**63:
            raise BadArgument(
                f"{self._target.name.lower()} must be compared with a whole number below 2**63, "
                f"not {type(other).__name__} {brief(other)}"
            )
        return Condition(commands.Compare(self._key, self._target, relation, number))


class ValueOperand[V]:
    """The value of a key, to compare with == or !=, and for bytes also with < or >.

    None stands for an absent key.
    """

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, key: bytes, builder: OperationBuilder[V]) -> None:
        self._key = key
        self._builder = builder

    def __eq__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compare(Relation.EQUAL, other)

    def __ne__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compare(Relation.NOT_EQUAL, other)

    def __lt__(self, other: V) -> Condition:
        return self._order(Relation.LESS, other)

    def __gt__(self, other: V) -> Condition:
        return self._order(Relation.GREATER, other)

    def _order(self, relation: Relation, other: object) -> Condition:
        codec = self._builder.codec.name
        if codec != "bytes" or other is None:
            raise BadArgument(
                f"the store orders values by their bytes, which has no meaning for {codec} or None;"
                " use == or !=, or a handle without a codec"
            )
        return self._compare(relation, other)

    def _compare(self, relation: Relation, other: Any) -> Condition:
        operand = None if other is None else self._builder.comparable(other)
        return Condition(commands.Compare(self._key, Target.VALUE, relation, operand))


class KeyOf[V]:
    """A reference to a key, for building conditions."""

    def __init__(self, key: bytes, builder: OperationBuilder[V]) -> None:
        self.value = ValueOperand(key, builder)
        self.version = NumberOperand(key, Target.VERSION)
        self.create_revision = NumberOperand(key, Target.CREATE_REVISION)
        self.mod_revision = NumberOperand(key, Target.MOD_REVISION)


class Step(NamedTuple):
    """An operation in a transaction, created with `kv.op`."""

    operation: commands.Step
    others: tuple[commands.Step, ...] = ()  # the rest of a range, beyond the internal keys


class Steps[V]:
    """Builds transaction operations, which take the same arguments as the handle's methods."""

    def __init__(self, builder: OperationBuilder[V]) -> None:
        self._builder = builder

    def put(self, key: Key, value: V) -> Step:
        """Set `key` to `value`; its result is the revision."""
        return Step(self._builder.put(key, value))

    def append(self, key: Key, value: V) -> Step:
        """Append `value` to the key's pre-transaction value; its result is the revision."""
        return Step(self._builder.append(key, value))

    def get(self, key: Key) -> Step:
        """Read `key`; its result is an Entry, or None."""
        return Step(self._builder.get(key, 0))

    def delete(self, key: Key) -> Step:
        """Delete `key`; its result is the number of deleted keys, 0 or 1."""
        return Step(self._builder.delete(key))

    def delete_range(
        self, *, prefix: Key | None = None, start: Key | None = None, end: Key | None = None
    ) -> Step:
        """Delete every key in the range; its result is the number of deleted keys."""
        first, *others = self._builder.delete_range(prefix, start, end)
        return Step(first, tuple(others))

    def range(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        limit: int = 0,
        keys_only: bool = False,
        descending: bool = False,
    ) -> Step:
        """Read a range; its result is Entries, truncated (`more`) at a few megabytes.

        All ranges of a transaction share this limit, so the last one may be empty.
        """
        asked = self._builder.range(prefix, start, end, limit, keys_only, 0, descending)
        if not skips_internal(asked.key, asked.end, prefix):
            return Step(asked)
        spans = around_internal(asked.key, asked.end or b"")[:: -1 if descending else 1]
        first, *others = (replace(asked, key=key, end=end) for key, end in spans)
        return Step(first, tuple(others))


class TxnBuilder[V]:
    """A transaction before its commit; the handle's `txn()` returns one with a `commit` method."""

    _awaits_commit = False  # whether to warn if the draft is destroyed
    _kind = commands.Txn  # see `allow_on_full_disk`

    def __init__(self, builder: OperationBuilder[V]) -> None:
        self._builder = builder
        self._compares: list[commands.Compare] = []
        self._then: list[Step | QueueTxnStep] = []
        self._otherwise: list[Step | QueueTxnStep] = []

    def when(self, *conditions: Condition) -> Self:
        """Require these conditions, in addition to those of earlier calls."""
        self._awaits_commit = False  # the error is enough, without the warning
        for condition in conditions:
            if not isinstance(condition, Condition):
                raise BadArgument(
                    f"when() takes conditions such as kv.key('a').version == 0, not {condition!r}"
                )
            self._compares.append(condition.compare)
        self._awaits_commit = bool(self._then or self._otherwise)
        return self

    def then(self, *steps: Step | QueueTxnStep) -> Self:
        """Run these operations, in order, if all conditions hold or there are none."""
        return self._add(steps, self._then)

    def otherwise(self, *steps: Step | QueueTxnStep) -> Self:
        """Run these operations, in order, if any condition does not hold."""
        return self._add(steps, self._otherwise)

    def __del__(self, _warn: Any = warnings.warn) -> None:
        # A default argument still exists while the interpreter exits; `warnings` may not.
        if self._awaits_commit:
            _warn(
                "a transaction was dropped without commit(), so it changed nothing",
                RuntimeWarning,
                stacklevel=2,
                source=self,
            )

    def _add(
        self, steps: tuple[Step | QueueTxnStep, ...], branch: list[Step | QueueTxnStep]
    ) -> Self:
        self._awaits_commit = False  # the error is enough, without the warning
        for step in steps:
            if not isinstance(step, Step | QueueTxnStep):
                raise BadArgument(_not_a_step_message(step))
        branch += steps
        self._awaits_commit = bool(self._then or self._otherwise)
        return self

    def _operation(self) -> commands.Txn | TxnWithQueueSteps:
        self._awaits_commit = False
        if not (self._then or self._otherwise):
            raise BadArgument("the transaction does nothing; add then(...) or otherwise(...)")
        txn = self._kind(tuple(self._compares), _key_steps(self._then), _key_steps(self._otherwise))
        then, otherwise = _queue_steps(self._then), _queue_steps(self._otherwise)
        size_bytes = sum(map(operation_bytes, (txn, *(s.operation for s in (*then, *otherwise)))))
        bound = self._builder.settings.max_transaction_bytes
        if size_bytes > bound:
            raise BadArgument(
                f"the transaction has about {size_bytes} bytes; at most {bound} are allowed;"
                " split it"
            )
        return TxnWithQueueSteps(txn, then, otherwise) if then or otherwise else txn

    def _outcome(self, answer: commands.Result | QueueTransactionDone) -> Outcome[V]:
        done = answer.done if isinstance(answer, QueueTransactionDone) else answer
        if not isinstance(done, commands.TxnDone):
            raise OutcomeUnknown(f"the response to a transaction is {type(done).__name__}")
        of_keys = iter(done.results)
        of_queues = iter(answer.results if isinstance(answer, QueueTransactionDone) else ())
        branch = self._then if done.succeeded else self._otherwise
        # An error would say that the branch had no effect.
        entry = self._builder.entry if all(map(_only_reads, branch)) else self._entry_after_writes
        results = tuple(
            _result(step, merge_step_results(islice(of_keys, 1 + len(step.others))), entry)
            if isinstance(step, Step)
            else step.result(next(of_queues))
            for step in branch
        )
        return Outcome(done.succeeded, done.revision, results)

    def _entry_after_writes(self, pair: commands.KeyValue) -> Entry[V]:
        try:
            return self._builder.entry(pair)
        except Exception as error:  # noqa: BLE001 - a user's codec may raise anything
            error.add_note(
                "the transaction that read this value has committed; another codec can get it "
                f"with revision={pair.mod_revision}"
            )
            return UnreadableEntry(
                pair.key, error, pair.create_revision, pair.mod_revision, pair.version
            )


def _only_reads(step: Step | QueueTxnStep) -> bool:
    return isinstance(step, Step) and type(step.operation) is commands.Range


def _result[V](
    step: Step, done: Any, entry: Callable[[commands.KeyValue], Entry[V]]
) -> int | Entry[V] | Entries[V] | None:
    match done:
        case commands.PutDone(revision):
            return revision
        case commands.DeleteDone(_, deleted):
            return deleted
        case commands.RangeDone(_, pairs) if step.operation.end is None:  # type: ignore[union-attr]
            return entry(pairs[0]) if pairs else None
        case _:
            pairs = done.pairs[: step.operation.limit or None]  # type: ignore[union-attr]
            more = done.more or len(pairs) < len(done.pairs)
            return Entries(tuple(map(entry, pairs)), done.revision, done.count, more)


def _key_steps(steps: list[Step | QueueTxnStep]) -> tuple[commands.Step, ...]:
    of_keys = (step for step in steps if isinstance(step, Step))
    return tuple(part for step in of_keys for part in (step.operation, *step.others))


def _queue_steps(steps: list[Step | QueueTxnStep]) -> list[QueueTxnStep]:
    return [step for step in steps if isinstance(step, QueueTxnStep)]


def allow_on_full_disk(draft: TxnBuilder[Any]) -> None:
    """Let a transaction of raycons itself store small records on full disks.

    This is for those that delete data, or that a deletion or the release of locks depends on.
    """
    draft._kind = SpaceFreeingTxn


def merge_step_results(parts: Iterable[Any]) -> Any:
    """The result of a step from those of its operations: of one, or of the parts of a range."""
    first, *others = parts
    if not others:
        return first
    if isinstance(first, commands.RangeDone):
        [rest] = others
        pairs = first.pairs if first.more else first.pairs + rest.pairs
        return replace(
            rest, pairs=pairs, count=first.count + rest.count, more=first.more or rest.more
        )
    return commands.DeleteDone(others[-1].revision, sum(part.deleted for part in (first, *others)))


def _not_a_step_message(step: object) -> str:
    """The error message for an argument that `kv.op` did not create."""
    message = f"a transaction takes operations made by kv.op, not {reprlib.repr(step)}"
    if inspect.iscoroutine(step):
        return f"{message}; write kv.op.put(...) instead of kv.put(...)"
    return (
        f"{message}; kv.put(...) writes immediately, outside the transaction: if this is what it "
        "returned, that write has happened; use kv.op.put(...)"
    )
