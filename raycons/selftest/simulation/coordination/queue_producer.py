"""What a caller does to the queue without a claim: it puts and settles items, pauses it, and
proposes ticks.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from raycons.runtime.state_machines.kv.commands import Put, Txn
from raycons.runtime.state_machines.kv.coordination import Push, RetryOrDiscardAll
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated
from raycons.runtime.state_machines.kv.formats import Coordination
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    Enqueued,
    EnqueueOptions,
    QueueTransaction,
    ReplaceSchedule,
    RetryOrDiscard,
    ScheduleState,
    SetPaused,
    SetSchedule,
    StartSchedule,
    Tick,
)

if TYPE_CHECKING:
    from raycons.selftest.simulation.coordination.lock_clients import LockClient

QUEUE = b"queue"
SCHEDULE = b"schedule"
TICK_US = 400_000
KEYS = 30


class QueueProducer:
    """A part of one caller; it calls `end` after each action."""

    def __init__(self, client: LockClient, end: Callable[[], None]) -> None:
        self._client = client
        self._random = client.random
        self._end = end
        self._skew_s = client.random.uniform(0.0, 0.3)
        self._item_id = 0  # of the last item that it has put
        self._schedule = ScheduleState(-1, 0, 0)  # as it last saw it, which may be outdated

    def begin_action(self) -> None:
        random, unique = self._random, self._client.unique_value
        kind = random.random()
        if kind < 0.1:
            self._submit(Push(QUEUE, unique()))
        elif kind < 0.15:
            self._submit(PushDeduplicated(QUEUE, unique(), self._key()))
        elif kind < 0.55:
            self._submit(self._put())
        elif kind < 0.6:
            self._submit(
                QueueTransaction(Txn((), (Put(b"with items", unique()),), ()), (self._put(),), ())
            )
        elif kind < 0.7:
            self._submit(RetryOrDiscardAll(QUEUE, retry=random.random() < 0.5))
        elif kind < 0.75:
            self._submit(RetryOrDiscard(QUEUE, (self._item_id,), retry=random.random() < 0.5))
        elif kind < 0.77 or not self._schedule.id:
            rule = random.choice([b"a rule", b"another"])
            operation = random.choice([SetSchedule, ReplaceSchedule])
            self._submit(operation(QUEUE, SCHEDULE, rule, self._now_us(), b"tick"))
        elif kind < 0.8:
            since_us = self._now_us() - random.choice([0, 3 * TICK_US])
            self._submit(StartSchedule(QUEUE, SCHEDULE, self._schedule.id, since_us))
        elif kind < 0.82:
            self._pause()
        else:
            self._submit(self._ticks())

    def _pause(self) -> None:
        """Pause the queue for a moment, or until the end of the next pause if this client dies."""
        resume = partial(self._submit, SetPaused(QUEUE, False))
        pause_s = self._random.uniform(0.0, 0.1)
        self._client.submit(SetPaused(QUEUE, True), lambda _: self._client.after(pause_s, resume))

    def _put(self) -> Enqueue:
        random = self._random
        values = tuple(self._client.unique_value() for _ in range(random.choice([1, 1, 3])))
        terms = EnqueueOptions(
            priority=random.choice([0, 0, 1, 1, -1]),
            after_us=random.choice([0, 0, 30_000, 500_000]),
            expires_us=random.choice([0, 0, 100_000, 1_000_000]),
            keep_us=random.choice([0, 200_000]),
        )
        keys = tuple(self._key() for _ in values) if random.random() < 0.3 else ()
        return Enqueue(QUEUE, values, keys, terms)

    def _key(self) -> bytes:
        return b"%d" % self._random.randrange(KEYS)

    def _ticks(self) -> Tick:
        """The last ticks that are due by this client's clock, after the last that it knows."""
        known = self._schedule
        due = range((known.last_us // TICK_US + 1) * TICK_US, self._now_us(), TICK_US)
        until_us = self._random.choice([0, 0, known.time_us + 1_000_000])
        return Tick(QUEUE, SCHEDULE, known.id, tuple(due[-3:]), until_us)

    def _now_us(self) -> int:
        """Its wall clock."""
        return round((self._client.world.now + self._skew_s) * 1e6)

    def _submit(self, operation: Coordination) -> None:
        self._client.submit(operation, self._on_result)

    def _on_result(self, result: Any) -> None:
        if isinstance(result, ScheduleState):
            self._schedule = result
        elif isinstance(result, Enqueued):
            self._item_id = result.first
        self._end()
