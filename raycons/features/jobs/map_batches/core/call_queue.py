"""The batches of a shard that wait for a call, and what follows when a call raises.

Rules of this file
- A batch that raises is halved until the bad row is alone. The run's `Streak` then holds the row's
  failure until the worker proves healthy. Only then does it cost an attempt, or enter a part.
- A call that may have had an effect costs all its rows an attempt. Their last retry is a call per
  row, so that only the bad row fails. They get that retry even with `attempts=1`.
- A batch that keeps raising RetryAfter is halved, too: it may exceed a quota. While all calls are
  refused, only the smallest batch is, or each row would become a request.
"""

import heapq
import math
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from itertools import count
from random import Random
from typing import NamedTuple

from raycons.features.jobs.map_batches.core.batching import Batch
from raycons.features.jobs.map_batches.core.contract import Raised, Unit
from raycons.features.jobs.map_batches.core.format import Failure
from raycons.features.jobs.map_batches.core.ranges import Ranges, singles, within
from raycons.features.jobs.maps.core.planner import JITTER
from raycons.features.jobs.maps.core.retries import RetryCounts, count_retries, retry_after
from raycons.features.jobs.maps.core.streaks import (
    SPLIT_AFTER,
    WHOLE,
    FailedCall,
    RetryPolicy,
    RowId,
    backoff_s,
)
from raycons.features.user_functions.symptoms import Symptom


class _FailedAttempt(NamedTuple):
    failure: Failure
    number: int  # from 1
    is_last: bool


class CallQueue:
    """The batches that were read, and are neither in a call nor finished."""

    def __init__(
        self,
        unit: Unit,
        attempts: int,
        batch_size: int,
        delays_s: tuple[float, ...],
        fail: Callable[[Failure], None],
    ) -> None:
        """`fail` gets each row that has used all its attempts."""
        self.ready: deque[Batch] = deque()
        self.delayed: list[tuple[float, int, Batch]] = []  # a heap, by time and `_numbers`
        self.held: dict[int, Batch] = {}  # single rows, by position
        self.declined: dict[int, Batch] = {}  # likewise; see `Streak.declines`
        self.tries: dict[int, int] = {}  # the failed attempts of unfinished rows, by position
        self.reruns: set[int] = set()  # the positions of stored failures with transient errors
        self.retried: RetryCounts = {}  # rows
        self._unit, self._streak = unit.number, unit.streak
        self._policy = self._streak.policy = RetryPolicy.of(
            attempts, batch_size, limits_calls=self._streak.guidance.limits_calls
        )
        self._delays_s, self._fail = delays_s, fail
        self._numbers, self._random = count(), Random(unit.run)
        self._split_size = math.inf  # of the last batch that RetryAfter has halved since a success

    def own_rows(self, rows: Iterable[RowId]) -> Ranges:
        """The positions of those that belong to this shard."""
        return singles(at for unit, at in rows if unit == self._unit and at != WHOLE)

    def resume(self, tries: Mapping[int, int], left: Ranges) -> None:
        """Take over the attempts of the rows that are left, and count their blamed failures."""
        self.tries = {at: number for at, number in tries.items() if within(left, at, at + 1)}
        for (unit, at), attempt in self._streak.guidance.blamed.items():
            is_left = unit == self._unit and within(left, at, at + 1)
            if is_left and attempt.number > self.tries.get(at, 0):
                self._count(attempt)

    def add(self, batch: Batch, now: float) -> None:
        """Queue a batch; a row that has failed before waits for its delay."""
        if not (tries := self.tries.get(batch.first)):
            self.ready.append(batch)
        elif self._policy.attempts:
            self._delay(batch, now + self._delays_s[min(tries, len(self._delays_s)) - 1])
        else:
            self._delay(batch, now + self._jittered(backoff_s(tries)))

    def retries_by_size(self) -> dict[int, Ranges]:
        """Group the rows that have used an attempt by the size of their next call."""
        guidance, rows = self._streak.guidance, defaultdict(list)
        for at, tries in self.tries.items():
            row = self._unit, at
            is_suspect = row in guidance.blamed or row in guidance.requeued
            is_alone = is_suspect or not guidance.has_charged_batch
            rows[1 if is_alone else self._policy.size_after(tries)].append(at)
        return {size: singles(rows[size]) for size in sorted(rows, reverse=True)}

    def end_delays(self, now: float) -> None:
        """Make the batches ready whose time has come."""
        while self.delayed and self.delayed[0][0] <= now:
            self.ready.append(heapq.heappop(self.delayed)[2])

    def decline_next(self) -> bool:
        """Set the next row aside if the worker declines it. `settle` makes it ready again."""
        at = self.ready[0].first
        if is_declined := at in self.tries and self._streak.declines(
            (self._unit, at), self.tries[at]
        ):
            self.declined[at] = self.ready.popleft()
        return is_declined

    def returned(self, batch: Batch, began_at: float, now: float) -> None:
        self._streak.succeeded((self._unit, batch.first), began_at, now)
        self._split_size = math.inf
        for at in batch.rows if self.tries else ():
            self.tries.pop(at, None)

    def postponed(self, batch: Batch, delay_s: float, now: float) -> None:
        """A call has raised RetryAfter."""
        count_retries(self.retried, retry_after(delay_s), batch.size)
        batch.postponements += 1
        must_split = batch.postponements >= SPLIT_AFTER and 1 < batch.size < self._split_size
        if must_split:
            self._split_size = batch.size
        for each in batch.halves() if must_split else (batch,):
            self._delay(each, now + delay_s)

    def raised(self, batch: Batch, outcome: Raised, began_at: float, now: float) -> None:
        """A call has raised another error."""
        call = FailedCall(outcome.symptom, outcome.error, began_at, now, batch.first in self.reruns)
        row, tries = (self._unit, batch.first), max(self.tries.get(at, 0) for at in batch.rows)
        attempts = 1 if outcome.is_final else self._streak.attempts(row, call)
        if (delay_s := self._streak.free_retry(row, call, batch.size, tries)) is not None:
            count_retries(self.retried, outcome.error, batch.size)
            self._delay(batch, now + self._jittered(delay_s))
            return
        if batch.size > 1 and outcome.symptom is not Symptom.SERVICE:
            self._streak.batch_failed(((self._unit, at) for at in batch.rows), call)
            self.ready.extendleft(reversed(batch.halves()))
            return
        left = attempts - tries - 1
        is_last = batch.size == 1 and left <= 0
        is_transient = outcome.symptom.is_transient
        for at in batch.rows:
            failure = Failure(at, outcome.error, outcome.traceback, is_transient=is_transient)
            attempt = _FailedAttempt(failure, tries + 1, is_last)
            if batch.size == 1 and self._streak.hold(row, call, attempt, tries=tries):
                self.held[at] = batch
                return
            self._count(attempt)
        if not is_last:
            parts = [batch] if batch.size == 1 else batch.halves() if left > 1 else batch.singles()
            for each in parts:
                self.add(each, now)

    def settle(self, now: float, busy_since: float) -> None:
        """Count the held failures for which their rows are to blame by now."""
        for (_, at), attempt, *_ in self._streak.take_blamed(now, busy_since, self._unit):
            batch = self.held.pop(at)
            if self._count(attempt):
                self.add(batch, now)
        if self.declined and not self._streak.health.is_suspect:
            self.ready += self.declined.values()
            self.declined.clear()

    def _count(self, attempt: _FailedAttempt) -> bool:
        """Returns whether the row has attempts left."""
        failure = attempt.failure
        if attempt.is_last:
            self.tries.pop(failure.position, None)
            self._fail(failure)
        else:
            self.tries[failure.position] = attempt.number
            count_retries(self.retried, failure.error)
        return not attempt.is_last

    def _jittered(self, delay_s: float) -> float:
        return delay_s * (1 + JITTER * self._random.random())

    def _delay(self, batch: Batch, until: float) -> None:
        heapq.heappush(self.delayed, (until, next(self._numbers), batch))
