"""Combines the `streaks` of all workers, to tell bad rows from broken workers and outages.

A held failure is either *blamed* on its row, and costs an attempt, or the row is *requeued* for
free. Until then, its unit is *parked*. A new tracker starts from scratch, which blames no row.

Rules of this file
- A failure is blamed if its worker succeeds afterwards, or if too few others follow it.
- A worker with a long streak is replaced, and its rows are requeued. The first of them may have
  broken it, so that row is blamed if it begins a streak again.
- With a strict `RetryPolicy`, a requeued row loses an attempt, too. The first row is then blamed at
  once, so that it runs after the others, and cannot use up their attempts.
- A row may be good if its worker didn't succeed after its failure. After a replacement, a worker
  whose previous call has failed declines the last retries of such rows. Their units are parked
  until it succeeds, and it is replaced unless that happens soon. So that not every bad row in a
  streak costs a worker, this has a budget. Each streak and each recovered row adds to it.
- After several replacements without a success of a requeued row, rows that fail again are blamed.
- Each replacement doubles the length that the next one needs, so bad rows cost few workers. The
  length is reset once most rows of the last streak have succeeded. If a streak costs attempts,
  that is too late, so it is enough that the worker had rarely failed before.
- If a worker has never succeeded while another one works, its host is avoided.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from raycons.features.jobs.maps.core.outages import LAST_ROWS_S, Outage
from raycons.features.jobs.maps.core.streaks import (
    HOLD_S,
    STREAK,
    WHOLE,
    FailedCall,
    Guidance,
    HeldFailure,
    Replacement,
    RowId,
    StreakReport,
    WorkerId,
)
from raycons.features.user_functions.symptoms import Symptom
from raycons.util.error_groups import example_of

MAX_STREAK = 5000  # bounds the memory for held failures
# Streaks with one class of error, after which requeued rows are blamed for it. The earlier ones
# may begin with rows that break their workers. Before any success, fewer suffice.
MAX_FUTILE, MAX_FUTILE_AT_START = 7, 3
RARE = 0.2  # failures per success, at which a streak is hardly a coincidence
MAX_AVOIDED = 2  # workers, until a requeued row succeeds
RESTART_PROBES = 7  # after which a worker is replaced, in case the service runs inside it
OUTAGE_ERROR_CHARS = 1000  # enough for the whole path or address of what is down
QUIET_S = 60.0  # without a streak, after which a stretch of bad rows is over
MAX_WORKERS = 10_000  # that are remembered; with `max_calls=1`, each call has its own


@dataclass
class _Worker:
    id: WorkerId
    successes: int = 0
    proven_at: float = -math.inf
    is_down: bool = False  # it has reported an outage since its last success
    was_reliable: bool = False  # before its streak
    is_replaced: bool = False
    # Its streak, over all its runs:
    length: int = 0
    held: list[HeldFailure] = field(default_factory=list)
    declined: list[int] = field(default_factory=list)  # units
    first_batch: list[RowId] = field(default_factory=list)
    symptom: Symptom = Symptom.UNKNOWN
    error: str = ""
    expires_at: float = 0.0


@dataclass
class _UnitRows:
    """What is known about the rows of one unit; see `Guidance`."""

    requeued: set[RowId] = field(default_factory=set)
    maybe_good: set[RowId] = field(default_factory=set)  # their workers didn't succeed afterwards
    blamed: dict[RowId, Any] = field(default_factory=dict)
    retries: dict[RowId, tuple[int, int]] = field(default_factory=dict)


class FailureTracker:
    """Tracks the failures in all runs of one batch."""

    def __init__(self) -> None:
        self.has_succeeded = False
        self.outage: Outage | None = None
        self.gives_up, self.fails_reruns = False, frozenset[Symptom]()  # see `Guidance`
        self.tried: set[int] = set()  # units whose remaining rows have all had transient errors
        self.parked: dict[int, int] = {}  # the number of held failures and declines, by unit
        # For the caller to act on, and to clear:
        self.released: list[int] = []  # units that are no longer parked
        self.replacements: list[Replacement] = []
        self._workers: dict[WorkerId, _Worker] = {}
        self._holding: dict[WorkerId, _Worker] = {}  # those that units are parked for
        self._units: defaultdict[int, _UnitRows] = defaultdict(_UnitRows)  # by unit
        self._limit = STREAK  # the length of a streak at which its worker is replaced
        self._awaited = 0.0  # successes of requeued rows, after which that limit is reset
        self._declines_left = STREAK - 1  # times that units may be parked for a suspect worker
        # Since the last success of a requeued row:
        self._futile: Counter[str] = Counter()  # replacements, by class of error
        self._avoided = 0
        self._has_replaced = self._blames_rows = self._has_charged_batch = False
        self._streak_at = self._outage_at = -math.inf  # when the last one was reported
        self._reruns_until: dict[Symptom, float] = {}  # when the wait for earlier failures ends

    @property
    def probe_at(self) -> float | None:
        """When the next probe is due; None: all units may run."""
        return self.outage.probe_at if self.outage else None

    @property
    def wake_at(self) -> float | None:
        """When `tick` has a streak to decide."""
        return min((each.expires_at for each in self._holding.values()), default=None)

    def guidance(self, units: Iterable[int]) -> Guidance:
        """That for a run which begins now. Units that were never released can be left out."""
        known = [self._units[unit] for unit in units if unit in self._units]
        guards = self._has_replaced and not self._blames_rows and self._declines_left > 0
        return Guidance(
            self._limit,
            self._blames_rows,
            frozenset(row for each in known for row in each.requeued),
            {row: outcome for each in known for row, outcome in each.blamed.items()},
            {row: counts for each in known for row, counts in each.retries.items()},
            "" if self.probe_at is None else "new",
            self.gives_up,
            self.fails_reruns,
            has_charged_batch=self._has_charged_batch,
            guarded=frozenset(row for each in known if guards for row in each.maybe_good),
        )

    def is_requeued(self, unit: int) -> bool:
        """Whether the last failure of this unit may have been the fault of its worker."""
        return unit in self._units and (unit, WHOLE) in self._units[unit].requeued

    def forget(self, unit: int) -> None:
        """This unit has a result."""
        self._units.pop(unit, None)
        self.tried.discard(unit)

    def saw(self, id: WorkerId, proven_at: float | None) -> None:
        """A worker is running, and has succeeded in a call that began then, by its clock."""
        if id not in self._workers:
            if len(self._workers) >= MAX_WORKERS:
                del self._workers[next(iter(self._workers))]
            self._workers[id] = self._holding.get(id) or _Worker(id)
        worker = self._workers[id]
        if proven_at is None or proven_at <= worker.proven_at:
            return
        worker.proven_at, worker.length, worker.is_down = proven_at, 0, False
        self.has_succeeded, self._blames_rows, self.gives_up = True, False, False
        self.outage = None
        self._reruns_until.pop(Symptom.THROTTLED, None)  # a rate limit lets some calls through
        self.fails_reruns &= {Symptom.DENIED}  # other errors get their free retries again
        if all(each.at <= proven_at for each in worker.held):
            self._decide(worker, lambda _: True)

    def take(self, report: StreakReport, given: Guidance, now: float) -> None:
        """A run with this guidance has ended."""
        health, last = report.health, report.last
        self._has_charged_batch |= report.has_charged_batch
        if given.probe and self.outage:
            self.outage.probe_at = None
        # A process can outlive a tracker, and its successes before a `retry` say nothing.
        is_recent = report.has_succeeded or self.has_succeeded
        self.saw(health.id, health.proven_at if is_recent else None)
        if self._futile and health.proven_at > health.failing_since and self._is_quiet(now):
            self._futile.clear()  # later errors may have another cause
        if report.recovered:
            self._futile.clear()
            self._avoided = 0
            self._declines_left += report.recovered
            self._awaited -= report.recovered
            self._limit = self._limit if self._awaited > 0 else STREAK
        if report.has_succeeded and report.policy.calls_once:
            self._avoided = 0
        if report.outage and not self._workers[health.id].is_replaced:
            self._wait_out(self._workers[health.id], report.outage, now)
        self._count_retries(report, given, now)
        if report.declined:
            self._park_declined(self._workers[health.id], report, now)
        if last is None or not (report.held or report.length):
            return
        worker = self._holding[health.id] = self._workers[health.id]
        worker.length = report.length + worker.length * (worker.successes == health.successes)
        worker.successes, worker.symptom, worker.error = health.successes, last.symptom, last.error
        worker.was_reliable = health.failures - worker.length < RARE * health.successes
        worker.expires_at = now + report.hold_s
        worker.held += report.held
        self._streak_at = now if worker.length >= STREAK else self._streak_at
        worker.first_batch += report.first_batch
        for each in report.held:
            self.parked[each.row[0]] = self.parked.get(each.row[0], 0) + 1
        if worker.length >= MAX_STREAK and self._has_bad_rows(worker):
            self._blames_rows = True
            self._decide(worker, lambda _: True)
        elif worker.is_replaced:  # the run had begun by then
            self._requeue_streak(worker, lambda each: health.successes > 0 and _is_trigger(each))
        elif self._blames_rows:
            self._decide(worker, lambda _: True)
        elif worker.length >= self._limit:
            self._replace(worker)

    def tick(self, now: float, *, is_idle: bool) -> None:
        """Decide the streaks that cannot grow any more. `is_idle`: no unit runs, and none can."""
        for worker in [*self._holding.values()]:
            is_last = is_idle and not self.released  # released units may extend a streak
            if worker.id in self._holding and (is_last or now >= worker.expires_at):
                self._close(worker, now, is_last=is_last)

    def _park_declined(self, worker: _Worker, report: StreakReport, now: float) -> None:
        if worker.is_replaced or worker.proven_at >= report.health.failing_since:
            return  # it will not decline them again
        if self._declines_left and not worker.declined:
            self._declines_left -= 1
        self._holding[worker.id] = worker
        worker.declined += report.declined
        worker.expires_at = max(worker.expires_at, now + HOLD_S)
        for unit in report.declined:
            self.parked[unit] = self.parked.get(unit, 0) + 1

    def _is_quiet(self, now: float) -> bool:
        lengths = (each.length for each in self._workers.values() if not each.is_replaced)
        return now - self._streak_at >= QUIET_S and max(lengths, default=0) < STREAK

    def _close(self, worker: _Worker, now: float, *, is_last: bool) -> None:
        """Decide a streak that has not reached its limit."""
        length = min(worker.length, len(worker.held))
        is_long = length >= (2 if is_last and self.has_succeeded else STREAK)
        if (is_long or self._has_bad_host(worker)) and not self._has_bad_rows(worker):
            self._replace(worker)
        elif worker.declined and not worker.is_replaced:
            worker.error = worker.error or "its previous call failed"
            self._end_process(worker)
        self._decide(worker, lambda _: True)  # what is still held

    def _replace(self, worker: _Worker) -> None:
        self._limit = min(2 * self._limit, MAX_STREAK)
        self._awaited = 0.75 * (len(worker.held) - 1)  # some succeed even if errors are frequent
        self._declines_left += 1
        if self._has_bad_host(worker):
            self._avoid(worker)
            return
        self._futile[_kind_of(worker.error)] += 1
        if worker.was_reliable and any(each.is_charged for each in worker.held):
            self._limit = STREAK
            self._futile.clear()
            self._declines_left = max(self._declines_left, STREAK)
        has_bad_rows = self._has_bad_rows(worker)
        if has_bad_rows and not self.has_succeeded:  # the function itself is broken
            self._blames_rows = True
            self._decide(worker, lambda _: True)
        else:
            self._end_process(worker)
            self._requeue_streak(worker, _is_repeated if has_bad_rows else _is_trigger)

    def _avoid(self, worker: _Worker) -> None:
        self._avoided += 1
        self._end_process(worker, self._healthy_nodes(worker))
        self._requeue_streak(worker, lambda _: False)

    def _count_retries(self, report: StreakReport, given: Guidance, now: float) -> None:
        for row, counts in report.retries.items():
            if counts is None:
                self._units[row[0]].retries.pop(row, None)
                self._reruns_until.clear()  # the service was at fault, and is back
                self._avoided = 0
                continue
            self._units[row[0]].retries[row] = counts
            is_storage = report.outage and report.outage.symptom.is_storage
            is_last = row[1] == WHOLE or (given.probe == "new" and row in given.retries)
            if is_last and not is_storage and row[0] not in self.tried:
                self.tried.add(row[0])
                if self.outage and self.outage.probe_at and row[1] != WHOLE:
                    self.outage.probe_at = now  # look for a new row in the next shard

    def _wait_out(self, worker: _Worker, call: FailedCall, now: float) -> None:
        worker.symptom, worker.error, self.gives_up = call.symptom, call.error, False
        may_be_worker = call.symptom is not Symptom.THROTTLED
        if may_be_worker and self.outage is None and self._has_bad_host(worker):
            self._avoid(worker)
            return
        if self.outage is None and now - self._outage_at >= QUIET_S:
            self._reruns_until.clear()  # a separate outage gets its own wait
        self._outage_at = now
        outage = self.outage or Outage(example_of(call.error, OUTAGE_ERROR_CHARS), call.symptom)
        self.outage, outage.symptom, worker.is_down = outage, call.symptom, True
        outage.slow_s = max(outage.slow_s, 3 * (call.ended_at - call.began_at))
        if call.is_rerun:
            self._reruns_until.setdefault(call.symptom, now + LAST_ROWS_S)
        if outage.probe_at is None:
            outage.back_off(now)
            # Scattered bad rows are consecutive in a rerun, which must not pause because of them.
            until = self._reruns_until.get(call.symptom)
            is_due = until is not None and (outage.is_denied or now >= until)
            if is_due and call.symptom not in self.fails_reruns:
                self.outage, self.fails_reruns = None, self.fails_reruns | {call.symptom}
            elif may_be_worker and outage.probes == RESTART_PROBES:
                self._end_process(worker, self._healthy_nodes(worker))

    def _end_process(self, worker: _Worker, nodes: frozenset[str] = frozenset()) -> None:
        worker.is_replaced = self._has_replaced = True
        self.replacements.append(Replacement(worker.id, example_of(worker.error), nodes))

    def _requeue_streak(self, worker: _Worker, is_blamed: Callable[[HeldFailure], bool]) -> None:
        for row in worker.first_batch:
            self._units[row[0]].requeued.add(row)
        self.released += {unit for unit, _ in worker.first_batch} - self.parked.keys()
        self._decide(worker, is_blamed)

    def _decide(self, worker: _Worker, is_blamed: Callable[[HeldFailure], bool]) -> None:
        for each in worker.held:
            known = self._units[each.row[0]]
            if is_blamed(each) or each.is_charged:
                known.blamed[each.row] = each.outcome
            if each.at > worker.proven_at:
                known.maybe_good.add(each.row)
            if not is_blamed(each):
                known.requeued.add(each.row)
            elif each.is_charged:
                known.requeued.discard(each.row)
        for unit in (*(each.row[0] for each in worker.held), *worker.declined):
            self.parked[unit] -= 1
            if not self.parked[unit]:
                del self.parked[unit]
                self.released.append(unit)
        worker.held, worker.declined, worker.first_batch = [], [], []
        self._holding.pop(worker.id, None)

    def _has_bad_rows(self, worker: _Worker) -> bool:
        is_early = not self.has_succeeded and any(
            it.is_repeated or it.is_charged for it in worker.held
        )
        needed = MAX_FUTILE_AT_START if is_early else MAX_FUTILE
        return self._futile[_kind_of(worker.error)] >= needed

    def _has_bad_host(self, worker: _Worker) -> bool:
        if worker.successes or self._avoided >= MAX_AVOIDED:
            return False
        # Without another sign of trouble, it may just have begun with a bad row.
        is_io = worker.symptom.is_storage or worker.symptom is Symptom.ACCESS
        has_sign = is_io or self._has_replaced or worker.is_down
        return has_sign and bool(self._healthy_nodes(worker))

    def _healthy_nodes(self, worker: _Worker) -> frozenset[str]:
        others = (it for it in self._workers.values() if it is not worker and not it.is_replaced)
        return frozenset(each.id.node for each in others if not (each.length or each.is_down))


def _kind_of(error: str) -> str:
    return error.partition(":")[0]  # the message may differ for each row


def _is_repeated(failure: HeldFailure) -> bool:
    return failure.is_repeated


def _is_trigger(failure: HeldFailure) -> bool:
    return failure.is_first and (failure.is_repeated or failure.is_charged)
