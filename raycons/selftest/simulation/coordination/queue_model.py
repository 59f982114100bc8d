"""Extends the model of leases and claims by the operations that only queues have."""

from typing import Any

from msgspec.structs import replace

from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode, TxnDone
from raycons.runtime.state_machines.kv.coordination import (
    ClaimState,
    Push,
    Pushed,
    RetriedOrDiscarded,
    RetryOrDiscardAll,
    Revoked,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, TakeAnother
from raycons.runtime.state_machines.kv.queues.messages import (
    ClaimedMany,
    Disposition,
    Enqueue,
    Enqueued,
    FinishItems,
    FireTimers,
    ItemsFinished,
    ItemState,
    Postpone,
    QueueTransaction,
    QueueTransactionDone,
    RejectItems,
    ReplaceSchedule,
    RetryOrDiscard,
    ScheduleReplaced,
    ScheduleState,
    SetPaused,
    SetSchedule,
    StartSchedule,
    TakeMany,
    Tick,
    TimersFired,
    Unschedule,
    ids_needed,
)
from raycons.selftest.simulation.checks.oracle import decode_operations
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.model import CoordinationOracle
from raycons.selftest.simulation.coordination.records import ModelItem


class QueueOracle(CoordinationOracle):
    """The model of the store with leases, claims, queues and schedules."""

    def __init__(self, max_value_bytes: int, lease_checker: LeaseChecker) -> None:
        super().__init__(max_value_bytes, lease_checker)
        # By queue and name: the id, and the schedule, whose `since_us` is its last tick.
        self._schedules: dict[tuple[bytes, bytes], tuple[int, SetSchedule]] = {}
        self._earliest_us: dict[tuple[bytes, bytes], int] = {}  # of those with a provisional start
        self._set_in_term: dict[tuple[bytes, bytes], int] = {}
        self._term = 0

    def on_applied(self, command: Command, answer: bytes) -> None:
        """See Oracle, which passes over housekeeping, and so over a `FireTimers` beside it."""
        self._term = command.term
        super().on_applied(command, answer)
        if self.index != command.index and FireTimers() in decode_operations(command.data):
            self._execute(FireTimers())

    def with_expected_count(self, got: Any, expected: Any) -> Any:
        """See Oracle; the model has no timers to count."""
        if isinstance(got, TimersFired):
            return TimersFired(0)
        return super().with_expected_count(got, expected)

    def _execute_coordination(self, operation: Any, id: int) -> Any:
        self._next_id = id + ids_needed(operation)
        lines = self._now.lines
        match operation:
            case Push(name, value):
                return Pushed(self._enqueue(Enqueue(name, (value,)), id).first)
            case PushDeduplicated(name, value, key):
                if self._enqueue(Enqueue(name, (value,), (key,)), id).known:
                    return Pushed(0)
                lines[name].keys[key] = 0
                return Pushed(id)
            case Enqueue():
                return self._enqueue(operation, id)
            case TakeMany():
                return self._take_many(operation)
            case TakeAnother():
                return self._take_extra_item(operation)
            case FinishItems():
                return self._finish(operation)
            case RetryOrDiscardAll(name, retry):
                return self._retry_or_discard(
                    name, lines[name].items_in(ItemState.DEAD_LETTER), retry
                )
            case RetryOrDiscard(name, item_ids, retry):
                items = lines[name].items
                return self._retry_or_discard(
                    name, [items[at] for at in item_ids if at in items], retry
                )
            case FireTimers():
                for name, line in lines.items():
                    line.advance(self._time_us)
                    self._grant(name)
                return TimersFired(0)
            case SetPaused(name, paused):
                is_change, lines[name].paused = lines[name].paused != paused, paused
                self.counts["pauses"] += is_change and paused
                self._grant(name)
                return Revoked(self.revision, is_change)
            case QueueTransaction():
                return self._execute_transaction(operation, id)
            case SetSchedule():
                return self._set_schedule(operation, id)
            case StartSchedule():
                return self._start_schedule(operation)
            case Unschedule(queue, name):
                self._earliest_us.pop((queue, name), None)
                return Revoked(self.revision, self._schedules.pop((queue, name), None) is not None)
            case Tick():
                return self._tick(operation, id)
            case _:
                return super()._execute_coordination(operation, id)

    def _enqueue(self, asked: Enqueue, first: int, ticks_us: tuple[int, ...] = ()) -> Enqueued:
        line, terms, known = self._now.lines[asked.name], asked.terms, []
        for position, value in enumerate(asked.values):
            item_id = first + position
            if asked.keys and asked.keys[position] in line.keys:
                known.append((position, line.keys[asked.keys[position]]))
                self.counts["items known"] += 1
                continue
            work = line.items[item_id] = ModelItem(item_id, value, terms.priority)
            if asked.keys:
                work.key = asked.keys[position]
                line.keys[work.key] = item_id
            work.keeps_result = terms.keep_us > 0
            work.tick_us = ticks_us[position] if ticks_us else 0
            work.expires_us = terms.expires_us and self._time_us + terms.expires_us
            if terms.after_us:
                work.stage, work.due_us = ItemState.DELAYED, self._time_us + terms.after_us
                self.counts["items delayed"] += 1
        self._grant(asked.name)
        return Enqueued(first, tuple(known))

    def _retry_or_discard(
        self, name: bytes, chosen: list[ModelItem], retry: bool
    ) -> RetriedOrDiscarded:
        settled = self._now.lines[name].retry_or_discard(chosen, retry=retry)
        self._grant(name)
        return RetriedOrDiscarded(settled)

    def _take_extra_item(self, wanted: TakeAnother) -> ClaimState | Failed:
        now, id = self._now, (wanted.lease, wanted.number)
        take = Take(*id, wanted.name, False, wanted.at_most_us)
        if wanted.lease in now.leases and id not in now.claims:
            if id in now.released or not self._may_take_extra((wanted.lease, wanted.beside), 0):
                return ClaimState(0, False)
        return self._claim(take)

    def _may_take_extra(self, id: tuple[int, int], limit: int) -> bool:
        """Whether the next item may be taken beside that of a claim, which then has `limit`."""
        first = self._now.claims.get(id)
        if first is None or first.item is None:
            return False
        line = self._now.lines[first.wanted.name]
        free = line.first_free(self._time_us)
        if free is None or free.has_returned or line.items[first.item.item_id].has_returned:
            return False
        assert isinstance(first.wanted, Take)
        first.wanted = replace(first.wanted, most_deliveries=limit)
        self.counts["items taken together"] += 1
        return True

    def _take_many(self, wanted: TakeMany) -> ClaimState | Failed:
        now, id = self._now, (wanted.lease, wanted.number)
        is_new = id not in now.claims
        first = self._claim(wanted)
        if isinstance(first, Failed) or first.item is None:
            return first
        if is_new and now.lines[wanted.name].items[first.item.item_id].has_returned:
            return first
        beside, limit = [], int(wanted.most_deliveries == 1)
        for step in range(1, wanted.most):
            number = wanted.number + step
            if (
                is_new
                and (wanted.lease, number) not in now.claims
                and self._may_take_extra(id, limit)
            ):
                now.released.discard((wanted.lease, number))  # only the first is remembered
                self._claim(replace(wanted, number=number, most_deliveries=limit))
                now.claims[id].is_in_list = now.claims[wanted.lease, number].is_in_list = True
            other = now.claims.get((wanted.lease, number))
            if other is None or other.item is None or other.token != first.token + step:
                break
            beside.append(other.item)
        return ClaimedMany(first.token, False, first.item, tuple(beside)) if beside else first

    def _finish(self, asked: FinishItems) -> ItemsFinished:
        now = self._now
        ids = [(asked.lease, number) for number in asked.numbers]
        found = [id for id in ids if id in now.claims]
        if asked.ending is Disposition.DECLINED:
            for id in found:
                self._decline(now.claims[id], asked.after_us if isinstance(asked, Postpone) else 0)
        for claim in (now.claims[id] for id in found if isinstance(asked, RejectItems)):
            assert isinstance(claim.wanted, Take)
            claim.wanted = replace(claim.wanted, most_deliveries=1)
        self._remove_claims(
            found, released=True, done=asked.ending is Disposition.DONE, error=asked.error
        )
        now.released.update(ids)
        return ItemsFinished(tuple(sorted(number for _, number in {*ids} - {*found})))

    def _execute_transaction(
        self, asked: QueueTransaction, id: int
    ) -> QueueTransactionDone | Failed:
        """The clients' transactions have no conditions."""
        for step in asked.then:
            for number in step.numbers if isinstance(step, FinishItems) else ():
                claim = self._now.claims.get((step.lease, number))  # type: ignore[union-attr]
                if claim is None or not claim.token:
                    return Failed(FailureCode.NOT_HELD, number, "")
        done = self._execute(asked.operation)
        assert isinstance(done, TxnDone)
        results = []
        for step in asked.then:
            results.append(self._execute_coordination(step, id))
            id += ids_needed(step)
        self.counts["transactions with items"] += 1
        return QueueTransactionDone(done, tuple(results))

    def _set_schedule(self, asked: SetSchedule, id: int) -> ScheduleState:
        key = asked.queue, asked.name
        _, old = self._schedules.get(key, (0, None))
        last_us = old.since_us if old else 0
        if old is None or old.rule != asked.rule:
            if isinstance(asked, ReplaceSchedule):
                last_us = self._earliest_us.setdefault(key, last_us)
                self._set_in_term[key] = self._term
            else:
                self._earliest_us.pop(key, None)
            last_us = max(last_us, asked.since_us)
        self._schedules[key] = id, replace(asked, since_us=last_us)
        if old is None or not isinstance(asked, ReplaceSchedule):
            return ScheduleState(id, last_us, self._time_us)
        other = None if old.value == asked.value else old.value
        return ScheduleReplaced(id, last_us, self._time_us, old.rule, other)

    def _start_schedule(self, asked: StartSchedule) -> ScheduleState:
        key = asked.queue, asked.name
        if key not in self._schedules:
            return ScheduleState(0, 0, self._time_us)
        id, schedule = self._schedules[key]
        if id == asked.id and key in self._earliest_us:
            since_us = max(self._earliest_us.pop(key), asked.since_us)
            if self._term != self._set_in_term[key]:
                since_us = min(since_us, schedule.since_us)
            schedule = replace(schedule, since_us=since_us)
            self._schedules[key] = id, schedule
        return ScheduleState(id, schedule.since_us, self._time_us)

    def _tick(self, asked: Tick, first: int) -> ScheduleState:
        if (asked.queue, asked.name) not in self._schedules:
            return ScheduleState(0, 0, self._time_us)
        id, schedule = self._schedules[asked.queue, asked.name]
        new = tuple(tick_us for tick_us in asked.ticks_us if tick_us > schedule.since_us)
        self.counts["ticks known"] += len(asked.ticks_us) - len(new)
        if new and id == asked.id and not 0 < asked.until_us < self._time_us:
            values = (schedule.value,) * len(new)
            self._enqueue(Enqueue(asked.queue, values, (), schedule.terms), first, new)
            schedule = replace(schedule, since_us=new[-1])
            self._schedules[asked.queue, asked.name] = id, schedule
            self._earliest_us.pop((asked.queue, asked.name), None)
            self.counts["ticks"] += len(new)
        return ScheduleState(id, schedule.since_us, self._time_us)
