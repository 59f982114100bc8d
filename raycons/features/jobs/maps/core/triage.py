"""A planner that follows a `FailureTracker`, without clock and I/O.

Rules of this file
- A parked unit does not run. When it is released, it goes before all others, because its next call
  shows whether the row or the worker was at fault.
- A probe is a random unit, if possible one that has not begun: bad rows tend to be neighbours.
  Two early probes repeat a failed row instead, in case each row fails at first.
  If possible, no probe uses the last retry of a row.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Mapping
from random import Random

from raycons.features.jobs.maps.core.attribution import FailureTracker
from raycons.features.jobs.maps.core.bitmaps import (
    PAGE,
    bitmap_of,
    bitmaps_by_page,
    lowest_bits,
    offsets_of,
)
from raycons.features.jobs.maps.core.outages import BlockedWriters, Outage
from raycons.features.jobs.maps.core.planner import Run, RunPlanner, RunReport
from raycons.features.jobs.maps.core.runs import RunOptions, RunStatus
from raycons.features.jobs.maps.core.streaks import backoff_s
from raycons.features.user_functions.symptoms import Symptom

REPEATING_PROBES = 2, 4


class TriagePlanner(RunPlanner):
    """Hands out the units of one batch. Its caller carries out the `tracker`'s replacements."""

    def __init__(
        self, options: RunOptions, *, slots: int, last_number: int = 0, random: Random
    ) -> None:
        super().__init__(options, slots=slots, last_number=last_number, random=random)
        self.tracker = FailureTracker()
        self.writers = BlockedWriters()
        self._choose = random.choice
        # Sets of units, by page:
        self._parked: defaultdict[int, int] = defaultdict(int)
        self._tracked: defaultdict[int, int] = defaultdict(int)  # for which there is guidance
        self._urgent: defaultdict[int, int] = defaultdict(int)  # released, and not yet tried
        self._postponed: dict[int, dict[int, int]] = {}  # by page; see `Run`
        self._probe, self._probed_at = 0, 0.0  # the number of the last one's run, and its start

    @property
    def is_done(self) -> bool:
        return super().is_done and not any(self._parked.values())

    @property
    def wake_at(self) -> float | None:
        probe_at = None if self._probe in self._running else self.tracker.probe_at
        return min(filter(None, (super().wake_at, self.tracker.wake_at, probe_at)), default=None)

    @property
    def missing_slots(self) -> int:
        return 0 if self.blocked_reason else super().missing_slots

    @property
    def blocked_reason(self) -> str:
        """The outage that the batch waits for; "": there is none."""
        outage = self.tracker.outage
        if self.writers.blocked_reason or outage is None or outage.probe_at is None:
            return self.writers.blocked_reason
        return f"it will resume when the outage ends. The error is {outage.error}"

    def next_run(self, now: float) -> Run | None:
        self._end_delays(now)
        self.tracker.tick(now, is_idle=not (self._ready_count or self._running))
        self._release()
        outage = self.tracker.outage
        if outage is None or outage.probe_at is None or not self._ready_count:
            return super().next_run(now)
        if self._probe in self._running:
            if now - self._probed_at < outage.slow_s:
                return None
            outage.probe_at, self._probe = None, 0  # a healthy unit may take hours
            return super().next_run(now)
        if now < outage.probe_at or self._exclusive is not None:
            return None
        tried = bitmaps_by_page(self.tracker.tried)
        untried = {n: left for n, it in self._again.items() if (left := it & ~tried.get(n, 0))}
        outage.has_new_rows = bool(self._new or untried or outage.symptom.is_storage)
        if outage.fails_last_rows and not self._running:
            self.tracker.outage, self.tracker.gives_up = None, True
            return super().next_run(now)
        run = self._begin_probe(outage, self._new or untried or self._again)
        self._probe, self._probed_at = run.number, now
        return run

    def _begin_probe(self, outage: Outage, ready: Mapping[int, int]) -> Run:
        is_limited = outage.symptom is Symptom.SERVICE and self._options.limits_calls
        may_repeat = not is_limited and outage.symptom is not Symptom.OVERDUE
        if may_repeat and outage.probes in REPEATING_PROBES and (again := self._spare(self._again)):
            page = min(again)
            run = self._begin_ready(page, lowest_bits(again[page], 1))
            return run._replace(guidance=run.guidance and run.guidance._replace(probe="failed"))
        page, units = self._choose([*(self._spare(ready) or ready).items()])
        return self._begin_ready(page, 1 << self._choose([*offsets_of(units)]))

    def _spare(self, ready: Mapping[int, int]) -> dict[int, int]:
        """Return these sets of units without the units that have only their last retry left."""
        spare, is_last = dict(ready), self._options.policy.is_last_retry
        for page in spare.keys() & self._histories.keys():
            tries = self._histories[page].tries
            spare[page] &= ~bitmap_of(at for at in tries if is_last(tries[at]))
        return {page: units for page, units in spare.items() if units}

    def progressed(self, run: Run, status: RunStatus, now: float) -> None:
        if (present := self._running.get(run.number)) and status.worker is not None:
            self.tracker.saw(status.worker, status.first_success_at)
            self.writers.note(run.number, status.worker, status.write_error, now)
            if status.postponed and self._options.batch_size:
                counts = self._postponed.setdefault(run.page, {})
                for at in offsets_of(present.units & bitmap_of(status.postponed)):
                    counts[at] = counts.get(at, 0) + 1
        super().progressed(run, status, now)

    def track(self, run: Run, report: RunReport, now: float) -> None:
        """Give the tracker the streak of a run. Call it once, before `finished`."""
        if run.number in self._running and (streak := report.streak) and run.guidance:
            self.tracker.take(streak, run.guidance, now)
            self._tracked[run.page] |= bitmap_of(unit % PAGE for unit, _ in streak.retries)
            if run.units & report.recorded:
                self.writers.stored(streak.health.id, now)

    def finished(self, run: Run, report: RunReport, now: float) -> None:
        self._release()
        if (present := self._running.get(run.number)) and report.streak:
            units = {each.row[0] for each in report.streak.held} | report.streak.declined
            held = bitmap_of(unit % PAGE for unit in units & self.tracker.parked.keys())
            self._parked[run.page] |= held & present.units & ~(report.recorded | report.raised)
        super().finished(run, report, now)

    def _release(self) -> None:
        for page, units in bitmaps_by_page(self.tracker.released).items():
            self._tracked[page] |= units
            self._urgent[page] |= units
            parked = self._parked[page] & units
            self._parked[page] &= ~units
            self._make_ready(page, parked)
        self.tracker.released.clear()

    def _split_off_run(self, page: int, ready: int) -> Run:
        return super()._split_off_run(page, ready & self._urgent[page] or ready)

    def _begin(self, page: int, units: int, given_up: str = "") -> Run:
        run = super()._begin(page, units, given_up)
        if given_up:
            return run
        tracked = (page * PAGE + at for at in offsets_of(units & self._tracked[page]))
        postponed = {at: n for at, n in self._postponed.get(page, {}).items() if units >> at & 1}
        guidance = self.tracker.guidance(tracked)._replace(limits_calls=self._options.limits_calls)
        return run._replace(guidance=guidance, postponed=postponed)

    def _end(self, run: Run, recorded: int) -> int | None:
        page = run.page
        for offset in offsets_of(self._tracked[page] & recorded):
            self.tracker.forget(page * PAGE + offset)
        self._tracked[page] &= ~recorded
        if counts := self._postponed.get(page):
            self._postponed[page] = {at: n for at, n in counts.items() if not recorded >> at & 1}
        self.writers.ended(run.number)
        return super()._end(run, recorded)

    def _make_ready(self, page: int, units: int, *, again: int = 0) -> None:
        super()._make_ready(page, units & ~self._parked[page], again=again | self._tracked[page])

    def _retry(self, page: int, units: int, now: float) -> None:
        is_default = not self._options.policy.attempts  # which retries only transient errors
        for at in offsets_of(units):
            tries = self._histories[page].count_try(at, is_extra=is_default)
            delay_s = backoff_s(tries) if is_default else self._delay_after(tries)
            if self.tracker.is_requeued(page * PAGE + at):
                # It stays urgent and gets no jitter, to precede the unit that broke its worker.
                heapq.heappush(self._delayed, (now + delay_s, page, 1 << at))
            else:
                self._delay(page, [(at, delay_s)], now)

    def _delay(self, page: int, delays_s: Iterable[tuple[int, float]], now: float) -> None:
        by_offset = dict(delays_s)
        self._urgent[page] &= ~bitmap_of(by_offset)
        super()._delay(page, by_offset.items(), now)
