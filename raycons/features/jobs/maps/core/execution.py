"""Carries out one run in its worker, without clock and I/O.

    execution = Execution(run, done bitmap, options, now=now)

    while call := execution.next_call(now): ...     call the function; then `returned` or `raised`

    if change := execution.next_store(): ...        store it unless the done bitmap of the page has
                                                    changed; then `stored`, or `store_rejected`
    if status := execution.next_status(now): ...    store it, for the planner
    for call in execution.overdue(now): ...         `abandon` it, if it cannot be cancelled
    if execution.is_over: execution.report(now)     the end, for `RunPlanner.finished`

Up to `concurrency` loops make the calls. The rest is the duty of another thread, which does not
depend on any call's return.

If the outcome of a `StoreResults` is unknown, the worker reads the done bitmap again and calls
`store_rejected`. The results that had been stored are in it, and are not stored again.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import TYPE_CHECKING, NamedTuple

from raycons.features.jobs.maps.core.bitmaps import (
    PAGE,
    DoneBitmap,
    bitmap_of,
    bitmap_ranges,
    offsets_of,
    to_bytes,
)
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.planner import MAX_RUN_S, Run, RunReport
from raycons.features.jobs.maps.core.retries import RetryCounts, count_retries, retry_after
from raycons.features.jobs.maps.core.runs import (
    STATUS_S,
    RunningCall,
    RunOptions,
    RunStatus,
    heartbeat_s,
)
from raycons.features.jobs.maps.core.streaks import SPLIT_AFTER, WHOLE, FailedCall, RowId, Streak
from raycons.features.user_functions.lists import halves, singles
from raycons.features.user_functions.symptoms import Symptom

if TYPE_CHECKING:
    from raycons.features.user_functions.deadlines import Deadline

STORE_EVERY_S = 0.5  # while calls go on
# The next call waits for the store after so long: it may keep all other threads from running.
UNSTORED_S = 1.0
OVERDUE_ERROR = "TimeoutError: it exceeded at_most"
RECORD_BYTES = 256 << 10  # the usual size of the results after which they are stored
# In one transaction. Four would be the limit of a value, and leave no room for the other steps.
RECORDS_PER_STORE = 3.5


class UnitResult(NamedTuple):
    """What a unit returned or raised, encoded."""

    data: bytes
    failed: bool = False


class ResultRecord(NamedTuple):
    """The results of consecutive units."""

    first: int
    results: list[UnitResult]


class StoreResults(NamedTuple):
    """Store these records together with the new done bitmap of the page."""

    bitmap: DoneBitmap
    records: list[ResultRecord]


@dataclass(eq=False, slots=True)
class Call:
    """One call of the user's function."""

    offsets: list[int]  # of its units in the page
    began_at: float
    deadline: Deadline | None = None  # its clock, if the worker has given it one that can stop


class _Failure(NamedTuple):
    """An attempt of one unit that has raised."""

    result: UnitResult
    error: str
    is_last: bool
    tries: int  # before it
    took_s: float


class RunExecution:
    """One run in its worker."""

    def __init__(
        self,
        run: Run,
        bitmap: DoneBitmap,
        options: RunOptions,
        *,
        now: float,
        record_bytes: int = RECORD_BYTES,
        streak: Streak | None = None,
    ) -> None:
        """Begin with the done bitmap of the page. Without a `streak`, each failure counts."""
        self._run = run
        self._streak = streak
        self._own_streak = None if options.has_rows else streak  # such units report their own calls
        self._bitmap = bitmap
        self._options = options
        self._record_bytes = record_bytes
        self._per_call = 1 if run.careful else options.units_per_call
        self._waiting = deque(offsets_of(run.units & ~bitmap.recorded))
        self._halves: list[list[int]] = []  # of calls that raised; the last one is next
        calls = math.ceil(len(self._waiting) / self._per_call)
        self.concurrency = 1 if run.careful else min(options.concurrency, max(calls, 1))
        self._calls: dict[Call, None] = {}  # under way, the oldest first
        self._results: dict[int, UnitResult] = {}  # that are not stored, by offset in the page
        self._size_bytes = 0  # of them
        self._given_back = 0
        self._raised: list[int] = []  # units that can be tried again
        self._postponed: dict[int, float] = {}
        self._retried: RetryCounts = {}  # the errors of both
        self._overdue: list[int] = []
        self._failures = 0
        self._is_stuck = False
        self._took_s: list[float] = []  # the duration of each unit's attempt
        self._durations = Durations()  # of the first of them: a quick run needs no histogram
        self._worked_s = 0.0  # in calls that have ended
        self._unit_s = 0.0  # see `RunStatus`
        self._began_at = self._stored_at = now
        self._status: RunStatus | None = None  # the last one
        # With a time limit, the planner has to know of the start.
        self._status_at = -math.inf if options.at_most_s else now
        self._isolated = 0  # units that get a call each
        self._may_split = True  # no call has raised RetryAfter since the last success
        if streak is not None:
            self._isolated = bitmap_of(unit % PAGE for unit, _ in streak.guidance.requeued)
            if not options.has_rows:
                streak.policy = options.policy
                if streak.guidance.blamed:
                    self._count_blamed(now)

    # --- calls ------------------------------------------------------------------------------------

    @property
    def has_waiting(self) -> bool:
        """Whether some units have not begun."""
        return bool(self._waiting or self._halves)

    @property
    def has_calls(self) -> bool:
        """Whether some calls have not ended."""
        return bool(self._calls)

    @property
    def next_offset(self) -> int | None:
        """That of the first unit that has not begun."""
        return self._waiting[0] if self._waiting else None

    def must_wait(self, now: float) -> bool:
        """Whether the next call has to wait for `next_store` and `next_status`."""
        if self._results and (
            self._run.careful
            or self._size_bytes >= self._record_bytes
            or now - self._stored_at >= UNSTORED_S
        ):
            return self.concurrency == 1 or self._size_bytes >= self._record_bytes
        # So each call begins soon after a status, and the planner can time it from outside.
        is_timed = self._options.at_most_s > 0 and self.concurrency == 1
        return is_timed and now - self._status_at >= STATUS_S

    def next_call(self, now: float) -> Call | None:
        """The next call to make; None: no unit waits."""
        if now - self._began_at >= MAX_RUN_S:
            self.give_back_if_late(now)
        if self._run.tries and self._own_streak is not None:
            self._skip_declined(self._own_streak, now)
        waiting = self._waiting
        if self._halves:
            offsets = self._halves.pop()
        elif not waiting:
            return None
        elif self._per_call == 1:
            offsets = [waiting.popleft()]
        else:
            offsets = [waiting.popleft() for _ in range(self._next_size())]
        call = Call(offsets, now)
        self._calls[call] = None
        return call

    def _skip_declined(self, streak: Streak, now: float) -> None:
        """Move a unit that this worker accepts to the front, or else begin no more units."""
        waiting, tries, row = self._waiting, self._run.tries, self._row
        declined = [*takewhile(lambda at: streak.declines(row(at), tries.get(at, 0)), waiting)]
        if not declined:
            return
        for _ in declined:
            waiting.popleft()
        if waiting and not self._run.careful:  # a careful run must keep its order
            waiting.extendleft(reversed([waiting.popleft(), *declined]))
        else:
            streak.declined.update(self._run.page * PAGE + at for at in declined)
            self.give_back(now)

    def _next_size(self) -> int:
        size = min(self._per_call, len(self._waiting))
        # While all calls are refused, smaller ones would only be more requests.
        if self._may_split:
            size >>= self._run.postponed.get(self._waiting[0], 0) // SPLIT_AFTER
        if self._isolated or self._run.tries:
            for count, at in enumerate(islice(self._waiting, size)):
                size = min(size, max(count, self._max_size(at)))
        return size or 1

    def _max_size(self, offset: int) -> int:
        size = self._options.policy.size_after(self._run.tries.get(offset, 0))
        return 1 if self._isolated >> offset & 1 else size

    def returned(self, call: Call, results: Sequence[UnitResult], now: float) -> None:
        """A call has a result for each of its units, and no attempt follows."""
        if self._end(call, now):
            for at, offset in enumerate(call.offsets):  # `zip(strict=True)` is slow for one item
                self._took_s.append(now - call.began_at)
                self._keep(offset, results[at], now)
            self._may_split = True
            if (streak := self._own_streak) is not None:
                streak.succeeded(self._row(call.offsets[0]), call.began_at, now)
                if streak.held:
                    self.settle(now)

    def raised(
        self,
        call: Call,
        failure: UnitResult,
        now: float,
        *,
        is_final: bool = False,
        error: str = OVERDUE_ERROR,
        symptom: Symptom = Symptom.ROW,
    ) -> None:
        """A call has raised, or is overdue; `is_final`: no attempt would mend it."""
        if not self._end(call, now):
            return
        offset, size = call.offsets[0], len(call.offsets)
        row, tries = self._row(offset), self._run.tries.get(offset, 0)
        is_rerun = row[0] < self._options.retried_below
        streak, failed = self._streak, FailedCall(symptom, error, call.began_at, now, is_rerun)
        own = self._own_streak
        attempts = own.attempts(row, failed) if own else self._options.attempts
        is_last = size == 1 and (is_final or tries + 1 >= attempts)
        outcome = _Failure(failure, error, is_last, tries, now - call.began_at)
        if streak and (delay_s := streak.free_retry(row, failed, size, tries)) is not None:
            self._postponed |= dict.fromkeys(call.offsets, delay_s)
            count_retries(self._retried, error, size)
            self._end_if_careful(now)
        elif streak and symptom is Symptom.SERVICE:
            for at in call.offsets:
                self._count(at, outcome, now)
        elif size > 1:
            self._halves += halves(call.offsets)
            if streak is not None:
                streak.batch_failed(map(self._row, call.offsets), failed)
        else:
            is_blamed = self._blamed_failure(offset)  # a shard runs again, to count its lost rows
            if is_blamed or not (
                streak
                and streak.hold(row, failed, outcome, tries=tries, was_called=own is not None)
            ):
                self._count(offset, outcome, now)
            elif self._run.careful or self._options.has_rows:
                self.give_back(now)
        if streak is not None and streak.must_stop:
            self.close(now)

    def undecided(self, call: Call, now: float) -> None:
        """A unit of many rows cannot end before the tracker has seen the run's streak."""
        if self._end(call, now):
            self.give_back(now)

    def settle(self, now: float) -> None:
        """Count the held failures for which their units are to blame by now."""
        if (streak := self._own_streak) is not None:
            newest = next(reversed(self._calls), None)
            for held in streak.take_blamed(now, newest.began_at if newest else now):
                self._count(held.row[0] % PAGE, held.outcome, now)

    def _blamed_failure(self, offset: int) -> _Failure | None:
        """The failure of a unit that the tracker has blamed on it, unless it was counted."""
        failure = self._streak.guidance.blamed.get(self._row(offset)) if self._streak else None
        return failure if failure and failure.tries == self._run.tries.get(offset, 0) else None

    def _count_blamed(self, now: float) -> None:
        for offset in [*self._waiting]:
            if self._waiting and (failure := self._blamed_failure(offset)):
                self._waiting.remove(offset)
                self._count(offset, failure, now)

    def _count(self, offset: int, failure: _Failure, now: float) -> None:
        self._took_s.append(failure.took_s)
        if failure.is_last:
            self._keep(offset, failure.result, now)
        else:
            self._raised.append(offset)
            count_retries(self._retried, failure.error)
            self._end_if_careful(now)

    def _row(self, offset: int) -> RowId:
        return self._run.page * PAGE + offset, WHOLE

    def mismatched(self, call: Call, failure: UnitResult, now: float) -> None:
        """A call has not returned one result for each unit, so each gets a call of its own."""
        if len(call.offsets) == 1:
            self.raised(call, failure, now, is_final=True)
        elif self._end(call, now):
            self._halves += singles(call.offsets)

    def postponed(self, call: Call, delay_s: float, now: float) -> None:
        """A call has raised RetryAfter."""
        if self._end(call, now):
            self._postponed |= dict.fromkeys(call.offsets, delay_s)
            self._may_split = False
            if not self._options.has_rows:  # the user's RetryAfter does not leave such a unit
                count_retries(self._retried, retry_after(delay_s), len(call.offsets))
            self._end_if_careful(now)

    def _end(self, call: Call, now: float) -> bool:
        """Note the end of a call; returns False if it was abandoned."""
        if call not in self._calls:
            return False
        del self._calls[call]
        self._worked_s += now - call.began_at
        return True

    def _end_if_careful(self, now: float) -> None:
        # The next unit would not be the first without a result, which is blamed for a death.
        if self._run.careful:
            self.give_back(now)

    def _keep(self, offset: int, result: UnitResult, now: float) -> None:
        if self._bitmap.recorded >> offset & 1:
            return  # another worker was faster
        self._results[offset] = result
        self._size_bytes += len(result.data)
        if result.failed:
            self._failures += 1
            if self._failures == self._options.max_failed:
                self.give_back(now)

    # --- time -------------------------------------------------------------------------------------

    def give_back_if_late(self, now: float) -> None:
        """Leave the units that have not begun to other workers, if the run takes too long."""
        # At least one unit runs, unless the calls of other runs fill the worker.
        has_tried = self._worked_s or self._calls or self._options.concurrency > 1
        if has_tried and now - self._began_at >= MAX_RUN_S and not self._options.has_rows:
            self.give_back(now)

    def limit(self, units: int) -> None:
        """Give back the last units that have not begun, until so many are unfinished."""
        while self._waiting and len(self._calls) + len(self._waiting) > units:
            self._given_back |= 1 << self._waiting.pop()

    def give_back(self, now: float) -> None:
        """Begin no more units. The halves of a call stay: their error is known only here."""
        if not self._waiting:
            return
        self._given_back |= bitmap_of(self._waiting)
        self._waiting.clear()
        worked_s = self._worked_s + sum(now - call.began_at for call in self._calls)
        if begun := len(self._took_s) + sum(len(call.offsets) for call in self._calls):
            self._unit_s = worked_s / begun / self._options.concurrency

    def left_s(self, now: float) -> float:
        """No call that has begun is overdue sooner."""
        if not self._options.at_most_s:
            return math.inf
        return min((self._left_s(call, now) for call in self._calls), default=math.inf)

    def overdue(self, now: float) -> list[Call]:
        if not self._options.at_most_s:
            return []
        return [call for call in self._calls if self._left_s(call, now) <= 0]

    def _left_s(self, call: Call, now: float) -> float:
        if call.deadline is not None:
            return call.deadline.left_s(now)
        return call.began_at + self._options.at_most_s - now

    def abandon(self, call: Call, failure: UnitResult, now: float) -> None:
        """An overdue call goes on. The run then has no end but that of its process."""
        self._is_stuck = True
        if self._options.has_rows:  # the unit has noted which of its rows are to blame
            self.postponed(call, 0.0, now)
        elif len(call.offsets) == 1:
            self.raised(call, failure, now)
        elif self._end(call, now):
            self._overdue += call.offsets
        self.close(now)

    def close(self, now: float) -> None:
        """Make no more calls, because the process ends."""
        self._waiting.extend(offset for half in self._halves for offset in half)
        self._halves.clear()
        self.give_back(now)

    def drop_calls(self) -> list[Call]:
        """Ignore what becomes of the calls under way, and return them. They cost no attempt."""
        dropped = [*self._calls]
        self._given_back |= bitmap_of(offset for call in self._calls for offset in call.offsets)
        self._calls.clear()
        return dropped

    # --- results ----------------------------------------------------------------------------------

    def has_store(self, now: float) -> bool:
        """Whether it is time for `next_store`."""
        return bool(self._results) and (
            not (self._calls or self.has_waiting)
            or self._run.careful
            or self._options.has_rows  # after a death, the first ones without a result are suspects
            or self._size_bytes >= self._record_bytes
            or now - self._stored_at >= STORE_EVERY_S
        )

    def next_store(self) -> StoreResults | None:
        """What stores the first results that are not stored; None: there are none."""
        if not self._results:
            return None
        if self._size_bytes <= self._record_bytes:
            return store_effect_for(self._run.page, self._bitmap, self._results)
        results: dict[int, UnitResult] = {}
        room_bytes = RECORDS_PER_STORE * self._record_bytes
        for offset, result in self._results.items():
            if (room_bytes := room_bytes - len(result.data)) < 0 and results:
                break
            results[offset] = result
        bitmap, records = store_effect_for(self._run.page, self._bitmap, results)
        parts = [part for each in records for part in _split(each, self._record_bytes)]
        return StoreResults(bitmap, parts)

    def stored(self, change: StoreResults, now: float) -> None:
        self._stored_at = now
        self._drop_recorded(change.bitmap)

    def store_rejected(self, bitmap: DoneBitmap) -> None:
        """The store has refused the last change, because the page has this done bitmap now."""
        self._drop_recorded(bitmap)
        if bitmap.recorded & bitmap_of(self._waiting):  # other workers have run them
            self._waiting = deque(at for at in self._waiting if not bitmap.recorded >> at & 1)

    def _drop_recorded(self, bitmap: DoneBitmap) -> None:
        self._bitmap, recorded = bitmap, bitmap.recorded
        self._results = {at: each for at, each in self._results.items() if not recorded >> at & 1}
        self._size_bytes = sum(len(each.data) for each in self._results.values())

    # --- for the planner --------------------------------------------------------------------------

    @property
    def is_over(self) -> bool:
        """Whether nothing is left to do."""
        return not (self._calls or self.has_waiting or self._results or self._is_stuck)

    def next_status(self, now: float, waiting: Sequence[str] = ()) -> RunStatus | None:
        """The status, if it is time for one. Its times are those of `now`'s clock.

        `waiting` has the name of a limiter for each call of this process that waits for permits.
        """
        last, age_s, options = self._status, now - self._status_at, self._options
        if self.is_over:  # the report has all else
            is_due = last is not None or bool(self._postponed or self._retried)
        else:
            has_room = options.concurrency > 1 and not self.has_waiting
            is_due = age_s >= STATUS_S or (has_room and (last is None or last.has_waiting))
        if not is_due:
            return None
        status = self.status(waiting[0] if 0 < len(self._calls) <= len(waiting) else "")
        is_heartbeat = options.at_most_s and (
            age_s >= heartbeat_s(options.at_most_s) or (self.has_waiting and not self._calls)
        )
        if status == last and not is_heartbeat:
            return None
        self._status, self._status_at = status, now
        return status

    def status(self, limiter: str = "") -> RunStatus:
        """All that has happened so far."""
        tries, durations, streak = self._run.tries, self._durations, self._streak
        for took_s in self._took_s[durations.count :]:
            durations.add(took_s)
        return RunStatus(
            self._run.page,
            calls=[RunningCall(call.offsets, call.began_at) for call in self._calls],
            tries={at: tries[at] for call in self._calls for at in call.offsets if at in tries},
            # Units of many rows may wait for hours, which is no sign of a silent worker.
            has_waiting=self.has_waiting and not (self._options.has_rows and self._calls),
            recorded=to_bytes(self._bitmap.recorded & self._run.units),
            given_back=to_bytes(self._given_back),
            unit_s=self._unit_s,
            raised=[*self._raised],
            postponed=dict(self._postponed),
            overdue=[*self._overdue],
            durations=Durations({**durations.counts}),
            succeeded=len(self._took_s) - len(self._raised) - self._failures,
            retried={**self._retried},
            limiter=limiter,
            worker=streak.health.id if streak else None,
            first_success_at=streak.first_success_at if streak else None,
            write_error=streak.write_error if streak else "",
        )

    def report(self, took_s: float) -> RunReport:
        """The end of a run that took so long, with the reading of its inputs."""
        worked_s = self._worked_s / self._options.concurrency
        # With concurrency, the calls of other runs fill the gaps.
        overhead_s = took_s - worked_s if self._options.concurrency == 1 else 0.0
        raised = bitmap_of([*self._raised, *self._postponed])
        executed = len(self._took_s) + len(self._postponed)
        streak = self._streak.report() if self._streak else None
        return RunReport(self._bitmap.recorded, raised, executed, worked_s, overhead_s, streak)


def _split(record: ResultRecord, record_bytes: int) -> Iterator[ResultRecord]:
    """Records that each end with the result that brings them to `record_bytes`."""
    start = size_bytes = 0
    for end, result in enumerate(record.results, 1):
        size_bytes += len(result.data)
        if size_bytes >= record_bytes or end == len(record.results):
            yield ResultRecord(record.first + start, record.results[start:end])
            start, size_bytes = end, 0


def store_effect_for(
    page: int, before: DoneBitmap, results: Mapping[int, UnitResult]
) -> StoreResults:
    """What adds these results, which are given by their offsets in the page."""
    recorded = bitmap_of(results)
    failed = bitmap_of(offset for offset, result in results.items() if result.failed)
    return StoreResults(
        DoneBitmap(before.recorded | recorded, before.failed | failed),
        [
            ResultRecord(page * PAGE + first, [results[offset] for offset in range(first, end)])
            for first, end in bitmap_ranges(recorded)
        ],
    )
