"""Carries out the operations on queues that formats 4 to 6 added."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raycons.runtime.state_machines.kv.claim_operations import ClaimOperations
from raycons.runtime.state_machines.kv.commands import Failed, Txn, TxnDone
from raycons.runtime.state_machines.kv.coordination import (
    ClaimState,
    DeferredWrite,
    FencedWrite,
    ItemV2,
    RetriedOrDiscarded,
    Revoked,
)
from raycons.runtime.state_machines.kv.formats import AnyResult
from raycons.runtime.state_machines.kv.mvcc.ranges import pairs_bytes
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_ITEMS,
    ClaimedMany,
    Enqueue,
    Enqueued,
    ExtendClaims,
    FinishItems,
    FireTimers,
    ItemsFinished,
    QueueOperation,
    QueueStep,
    QueueTransaction,
    QueueTransactionDone,
    ResumeSchedule,
    RetryOrDiscard,
    ScheduleReplaced,
    SetPaused,
    SetSchedule,
    StartSchedule,
    TakeMany,
    Tick,
    Unschedule,
    ids_needed,
)
from raycons.runtime.state_machines.kv.queues.producers import ProducerOperations, too_many_failure
from raycons.runtime.state_machines.kv.queues.schedules import ScheduleTable
from raycons.runtime.state_machines.kv.settings import invalid_failure
from raycons.runtime.state_machines.kv.transactions import compares_hold, inner_txn

Transact = Callable[[Txn | FencedWrite | DeferredWrite, int, int], AnyResult]


@dataclass(eq=False)
class QueueOperations:
    """Passes each of them to the part that carries it out."""

    _versions: MvccStore
    _producers: ProducerOperations
    _claiming: ClaimOperations
    _schedule_table: ScheduleTable
    _transact: Transact  # carries out a transaction, with an id and the time

    def apply(self, operation: QueueOperation, id: int, time_us: int) -> AnyResult:
        """Carry out an operation, which may use `ids_needed` ids from `id` on."""
        term = self._versions.command_term
        match operation:
            case TakeMany():
                return self._claiming.take_many(operation, id, time_us)
            case Enqueue() | FinishItems() | RetryOrDiscard():
                return self._validate(operation) or self._apply_step(operation, id, time_us)
            case ExtendClaims():
                return self._claiming.extend(operation, time_us)
            case FireTimers():
                return self._producers.fire_timers(time_us)
            case SetPaused():
                done = self._producers.set_paused(operation, time_us)
                return done if isinstance(done, Failed) else Revoked(self._versions.revision, done)
            case QueueTransaction():
                return self._apply_transaction(operation, id, time_us)
            case SetSchedule():
                return self._schedule_table.set(operation, id, time_us, term)
            case ResumeSchedule():
                resumed = self._schedule_table.resume(operation, id, time_us, term)
                return Revoked(self._versions.revision, resumed)
            case StartSchedule():
                return self._schedule_table.start(operation, time_us, term)
            case Unschedule():
                return Revoked(self._versions.revision, self._schedule_table.delete(operation))
            case Tick():
                return self._schedule_table.tick(operation, id, time_us)

    def _validate(self, step: QueueStep) -> Failed | None:
        if isinstance(step, FinishItems):
            return self._claiming.validate_finish(step)
        return self._producers.validate(step)

    def _apply_step(
        self, step: QueueStep, id: int, time_us: int
    ) -> Enqueued | ItemsFinished | RetriedOrDiscarded:
        """Carry out a valid step, which cannot fail."""
        match step:
            case Enqueue():
                return self._producers.enqueue(step, id, time_us)
            case FinishItems():
                return self._claiming.finish(step, time_us)
            case RetryOrDiscard():
                return self._producers.retry_or_discard(step, time_us)

    def _apply_transaction(self, asked: QueueTransaction, id: int, time_us: int) -> AnyResult:
        """All checks come before the transaction, which is the last thing that can fail."""
        if (txn := inner_txn(asked.operation)) is None:
            return invalid_failure("steps on queues belong to a transaction")
        both = (*asked.then, *asked.otherwise)
        if sum(map(ids_needed, both)) > MAX_ITEMS:
            return too_many_failure()
        steps = asked.then if compares_hold(self._versions, txn) else asked.otherwise
        refused = next(filter(None, map(self._validate, both)), None) or self._validate_held(steps)
        done = refused or self._transact(asked.operation, id, time_us)
        if not isinstance(done, TxnDone):
            return done
        results = []
        for step in steps:
            results.append(self._apply_step(step, id, time_us))
            id += ids_needed(step)
        return QueueTransactionDone(done, tuple(results))

    def _validate_held(self, steps: Sequence[QueueStep]) -> Failed | None:
        finishes = (step for step in steps if isinstance(step, FinishItems))
        claims = tuple((step.lease, number) for step in finishes for number in step.numbers)
        return self._claiming.validate_held(claims)


def items_bytes(result: AnyResult) -> int:
    """The size of the values in the result of such an operation."""
    match result:
        case ClaimedMany(_, _, ItemV2(_, _, value), beside):
            return len(value) + sum([len(item.value) for item in beside])
        case ClaimState(_, _, ItemV2(_, _, value)):
            return len(value)
        case ScheduleReplaced(value=bytes(value)):
            return len(value)
        case QueueTransactionDone(done):
            return pairs_bytes(done)
        case _:
            return 0
