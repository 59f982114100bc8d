"""Decides which units of a batch run next, without clock and I/O.

    planner = Planner(options, slots=8)
    planner.replan(missing, options)
    while run := planner.next_run(now): ...       store `changes`, then hand it to a worker
    planner.progressed(run, status, now)          the worker has stored a status of it
    planner.finished(run, report, now)            the worker has come to the end of it
    planner.died(run, recorded, death, now)       the worker has died in it

Rules of this file
- All that lasts is in the store. A planner begins with the units that have no result there, and
  with their histories, and may be replaced at any time. Several planners of one batch only repeat
  each other's work.
- A run is a proposal. Its worker skips units that have got a result, and gives back those for
  which the time was too short. So a wrong estimate of the throughput costs little.
- A unit that is due again goes before new ones. So no run waits in Ray's queue behind slow units.
- `blame` decides what a death costs, and `triage` adds what follows from errors.
"""

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from random import Random
from typing import NamedTuple

from sortedcontainers import SortedDict

from raycons.features.jobs.maps.core.bitmaps import (
    PAGE,
    bitmap_of,
    from_bytes,
    lowest_bits,
    offsets_of,
)
from raycons.features.jobs.maps.core.blame import AttemptHistory, DeathCause, WorkerDeath
from raycons.features.jobs.maps.core.runs import RunOptions, RunStatus
from raycons.features.jobs.maps.core.streaks import Guidance, StreakReport

RUN_S = 1.0  # the planned duration of a run
MAX_RUN_S = 2 * RUN_S  # after which a run gives back the units that have not begun
MIN_RUN_S = 0.05  # near the end, and at least twice what a run takes besides its units
RUNS_PER_SLOT = 2  # one runs, and one waits beside it, so that the slot is never idle
# Workers that store results of one page at the same time delay each other, because only one of them
# succeeds and the others repeat it. After so many quick runs the planner begins another page.
RUNS_PER_PAGE = 32
# For a unit that has to run alone, no others begin for so long. If some still run then, the batch
# goes on, and the unit waits for its end.
DRAIN_S = 30.0
JITTER = 0.25  # a delay is up to so much longer, so that units which failed together part
JITTER_STEPS = 8  # few, so that quick units still share their runs
NEVER = 2**31  # attempts or deaths without a limit


class Run(NamedTuple):
    """Some units of a page, for one worker."""

    number: int  # greater than that of any earlier run of the batch
    page: int
    units: int  # see `bitmaps`
    tries: Mapping[int, int]  # how often units have been tried before, by their offset in the page
    careful: bool = False  # call the function for one unit at a time, and store each result first
    given_up: str = ""  # record the only unit as failed: it kills its workers, the last like this
    guidance: Guidance | None = None  # None: each failure counts at once
    postponed: Mapping[int, int] = {}  # how often units have raised RetryAfter, by offset


class RunReport(NamedTuple):
    """What the worker of a run says at its end."""

    recorded: int  # the units of the page with a result, of this run and of others
    raised: int  # the units of this run that raised, and have attempts left
    executed: int  # the number of units that ran
    took_s: float  # to run them, divided by the worker's concurrency
    overhead_s: float = 0.0  # to read their inputs, and to store their results
    streak: StreakReport | None = None  # if the run had guidance


class PagePlan(NamedTuple):
    """What the next planner has to know about a page."""

    history: AttemptHistory
    runs: list[Run]  # under way


class RunPlanner:
    """Hands out the units of one batch."""

    runs_per_page = RUNS_PER_PAGE

    def __init__(
        self,
        options: RunOptions,
        *,
        slots: int,
        last_number: int = 0,
        random: Random | None = None,
    ) -> None:
        """Plan for `slots` workers. The runs follow `last_number`; `random` provides the jitter."""
        self.slots = slots
        self.has_single_calls = False  # in each run, so that Ray's count of tasks is one of calls
        self._options = options
        self._random = random
        self._last_number = last_number
        self._unit_s: float | None = None  # of a worker's time for a unit; None: unknown
        self._overhead_s = 0.0  # the duration of a run without its units
        self._wanted: Mapping[int, int] = {}
        # Sets of units that can run, by page. Each unit is in one of these at most.
        self._new: SortedDict[int, int] = SortedDict()
        self._again: SortedDict[int, int] = SortedDict()  # after an error or a death
        self._alone: dict[int, int] = {}  # only while no other unit runs
        self._given_up: dict[int, int] = {}  # to be recorded as failed
        self._ready_count = 0  # in `_new` and `_again`
        self._delayed: list[tuple[float, int, int]] = []  # a heap: the time, the page, the units
        self._running: dict[int, Run] = {}  # by number, each with the units that it still has
        self._begun: set[int] = set()  # the numbers of runs in which no unit waits any more
        self._runs_of: Counter[int] = Counter()  # the other runs, by page
        self._drains_until = 0.0
        self._exclusive: int | None = None  # the number of a run that has to be the only one
        self._histories: defaultdict[int, AttemptHistory] = defaultdict(AttemptHistory)  # by page
        self.changed: set[int] = set()  # pages whose `plan_of` has to be stored before a run begins

    # --- the plan ---------------------------------------------------------------------------------

    def restore(self, plans: Mapping[int, PagePlan], missing: Mapping[int, int]) -> list[Run]:
        """Take over from an earlier planner, before `replan`.

        Returns its runs, each of which needs a call of `died` or `finished`.
        """
        for page, (history, runs) in plans.items():
            history.keep(missing.get(page, 0))
            self._histories[page] = history
            for run in runs:
                self._running[run.number] = run
                self._runs_of[page] += 1
        return [*self._running.values()]

    def replan(self, missing: Mapping[int, int], options: RunOptions) -> None:
        """Plan for these sets of units, by page, from now on. Runs go on, and delays last."""
        self._wanted, self._options = missing, options
        self._delayed = [each for each in self._delayed if each[2] & missing.get(each[1], 0)]
        heapq.heapify(self._delayed)
        free, again = dict(missing), dict(self._again)
        for page, units in (
            *((run.page, run.units) for run in self._running.values()),
            *(each[1:] for each in self._delayed),
        ):
            free[page] = free.get(page, 0) & ~units
        for ready in (self._new, self._again, self._alone, self._given_up):
            ready.clear()
        self._ready_count = 0
        for page, units in free.items():
            self._make_ready(page, units, again=again.get(page, 0))

    def plan_of(self, page: int) -> PagePlan:
        """What the next planner has to know about a page."""
        runs = [run for run in self._running.values() if run.page == page]
        return PagePlan(self._histories.get(page, AttemptHistory()), runs)

    @property
    def is_done(self) -> bool:
        """Whether every unit has a result."""
        waiting = self._ready_count or self._alone or self._delayed or self._given_up
        return not (waiting or self._running)

    @property
    def wake_at(self) -> float | None:
        """When a delayed unit can run; None: there is none."""
        return self._delayed[0][0] if self._delayed else None

    @property
    def missing_slots(self) -> int:
        """How many more workers could work, and no run waits for in Ray's queue; up to `slots`."""
        options = self._options
        if options.parallel or (self._runs_per_slot > 1 and options.concurrency == 1):
            return 0
        return min(self.slots, math.ceil(self._ready_count / options.units_at_once))

    # --- handing out ------------------------------------------------------------------------------

    def next_run(self, now: float) -> Run | None:
        """The next run to hand out; None: there are enough, or nothing can run now."""
        self._end_delays(now)
        if self._exclusive is not None:
            return None
        if self._given_up:
            page, unit = _take_first(self._given_up)
            return self._begin(page, unit, self._histories[page].given_up[unit.bit_length() - 1])
        if self._alone and not self._running:
            run = self._begin(*_take_first(self._alone))
            self._exclusive = run.number
            return run
        if self._alone and now < self._drains_until:
            return None
        # With concurrency, a run whose last calls go on leaves its worker room for the next run.
        ending = len(self._begun) if self._options.concurrency > 1 else 0
        if len(self._running) - ending < self._runs_per_slot * self.slots:
            for ready in (self._again, self._new):
                for page in ready:
                    if self._runs_of[page] < self.runs_per_page:
                        return self._split_off_run(page, ready[page])
        return None

    def _end_delays(self, now: float) -> None:
        while self._delayed and self._delayed[0][0] <= now:
            _, page, units = heapq.heappop(self._delayed)
            self._make_ready(page, units, again=units)

    def has_suspects(self, run: Run) -> bool:
        """Whether a run needs a process of its own, so that a death shows something."""
        return (
            run.page in self._histories and run.units & self._histories[run.page].all_suspects > 0
        )

    @property
    def _runs_per_slot(self) -> int:
        options = self._options
        if options.concurrency > 1:
            return RUNS_PER_SLOT
        # Ray would start the runs that wait, unless they wait for an instance.
        is_limited = options.parallel and not options.is_class
        is_slow = self._unit_s is None or self._unit_s * options.units_per_call >= MAX_RUN_S
        return 1 if is_limited or is_slow else RUNS_PER_SLOT

    def _split_off_run(self, page: int, ready: int) -> Run:
        """Begin a run with the first of these units of a page."""
        count, first = self._run_size(), lowest_bits(ready, 1)
        suspects = self._histories[page].suspects if page in self._histories else {}
        size = next((size for size, units in suspects.items() if units & first), None)
        if size is None:
            units = lowest_bits(ready & ~sum(suspects.values()), count)
            units |= lowest_bits(self._new.get(page, 0) & ~units, count - units.bit_count())
        else:
            units = lowest_bits(ready & suspects[size], min(count, size))
        return self._begin_ready(page, units)

    def _begin_ready(self, page: int, units: int) -> Run:
        self._ready_count -= units.bit_count()
        for each in (self._again, self._new):
            if rest := each.pop(page, 0) & ~units:
                each[page] = rest
        return self._begin(page, units)

    def _run_size(self) -> int:
        per_call, at_once = self._options.units_per_call, self._options.units_at_once
        if self.has_single_calls:
            return per_call
        # So that all end together. The first runs have as many units, too: they give back those for
        # which they have no time, and then the throughput is known.
        count = self._ready_count / (RUNS_PER_SLOT * self.slots)
        if self._unit_s is not None:
            least_s = min(max(MIN_RUN_S, 2 * self._overhead_s), RUN_S)
            count = min(max(count, least_s / self._unit_s), RUN_S / self._unit_s)
        # Two runs fill a worker, however slow its calls are.
        count = max(count, min(at_once / RUNS_PER_SLOT, self._ready_count / self.slots), 1)
        return math.ceil(int(count) / per_call) * per_call

    def _begin(self, page: int, units: int, given_up: str = "") -> Run:
        history, options = self._histories.get(page, AttemptHistory()), self._options
        # Where the first death counts, it must show which unit ran.
        is_suspect = units & history.all_suspects > 0 or options.max_deaths == 1
        # To store the result of a single unit at once costs nothing.
        careful = units.bit_count() == 1 or (is_suspect and options.units_at_once == 1)
        self._last_number += 1
        run = Run(self._last_number, page, units, history.tries_of(units), careful, given_up)
        self._running[run.number] = run
        self._runs_of[page] += 1
        self.changed.add(page)
        return run

    # --- what became of a run ---------------------------------------------------------------------

    def progressed(self, run: Run, status: RunStatus, now: float) -> None:
        """The worker has stored this status: plan anew for the units that have left its run."""
        if (present := self._running.get(run.number)) is None:
            return
        if not status.has_waiting and run.number not in self._begun:
            self._begun.add(run.number)
            self._runs_of[run.page] -= 1
        recorded, given_back, raised, postponed, overdue = (
            present.units & units
            for units in (
                *map(from_bytes, (status.recorded, status.given_back)),
                *map(bitmap_of, (status.raised, status.postponed, status.overdue)),
            )
        )
        # The recorded ones leave it, too: `retry` must not wait for the end of a slow run.
        if not (gone := recorded | given_back | raised | postponed | overdue):
            return
        if run.page in self._histories:
            self._histories[run.page].keep(~recorded)
            if self._options.has_rows:  # such a unit is postponed after it has found a stuck call
                self._histories[run.page].forget_tries(postponed)
        self._running[run.number] = present._replace(units=present.units & ~gone)
        self.changed.add(run.page)
        if given_back and status.unit_s:
            self._unit_s = max(self._unit_s or 0.0, status.unit_s)
        if overdue:
            self._halve(run.page, overdue)
        self._make_ready(run.page, (given_back | overdue) & ~recorded)
        self._retry(run.page, raised & ~recorded, now)
        self._delay(run.page, [(at, status.postponed[at]) for at in offsets_of(postponed)], now)

    def finished(self, run: Run, report: RunReport, now: float) -> None:
        """The worker of `run` has ended it, or was ended for a reason that is not the run's."""
        left = self._end(run, report.recorded)
        if left is None:
            return
        if report.executed:
            unit_s = max(report.took_s / report.executed, 1e-6)
            self._unit_s = unit_s if self._unit_s is None else (self._unit_s + unit_s) / 2
            self._overhead_s = (self._overhead_s + report.overhead_s) / 2
        self._make_ready(run.page, left & ~report.raised)
        self._retry(run.page, left & report.raised, now)

    def suspect_of(self, run: Run, recorded: int) -> int | None:
        """The offset of the only unit that can have been running; None: there are several."""
        units = self._running[run.number].units if run.number in self._running else 0
        if units & ~recorded and (run.careful or units.bit_count() == 1):
            return lowest_bits(units & ~recorded, 1).bit_length() - 1
        return None

    def died(self, run: Run, recorded: int, death: WorkerDeath, now: float) -> None:
        """The worker of `run` has died; `recorded` are the units of its page with a result now."""
        offset, page, options = self.suspect_of(run, recorded), run.page, self._options
        left = self._end(run, recorded)
        if not left:
            return
        history, suspects = self._histories[page], left & ~death.saved
        history.forget_losses(left & death.saved)
        if options.has_rows:
            history.forget_tries(left & death.saved)
        if death.cause is DeathCause.LOST:
            suspects = history.count_loss(suspects if offset is None else suspects & 1 << offset)
        self._halve(page, suspects)
        if offset is not None and not run.given_up:
            unit = 1 << offset
            history.blame(offset, death, attempts=options.attempts, max_deaths=options.max_deaths)
            if options.has_rows:
                history.last_deaths[offset] = run.number, death.cause, death.reason
            is_delayed = death.cause is not DeathCause.LOST and offset not in history.given_up
            delay_s = self._delay_after(history.tries.get(offset, 1)) if is_delayed else 0.0
            if history.alone & unit:
                self._drains_until = now + delay_s + DRAIN_S
            self._delay(page, [(offset, delay_s)], now)
            left &= ~unit
        self._make_ready(page, left, again=left)

    def _end(self, run: Run, recorded: int) -> int | None:
        """Note the end of a run; returns its units without a result. None: it had ended."""
        if (present := self._running.pop(run.number, None)) is None:
            return None  # Ray repeats calls
        if run.number in self._begun:
            self._begun.remove(run.number)
        else:
            self._runs_of[run.page] -= 1
        if self._exclusive == run.number:
            self._exclusive = None
        if run.page in self._histories:
            self._histories[run.page].keep(~recorded)
        self.changed.add(run.page)
        return present.units & ~recorded

    def _halve(self, page: int, units: int) -> None:
        """One of these units may have ended their worker."""
        at_once = self._options.units_at_once
        half = min(math.ceil(units.bit_count() / 2), at_once)
        self._histories[page].suspect(units, PAGE if at_once == 1 else half)

    def _make_ready(self, page: int, units: int, *, again: int = 0) -> None:
        """These units can run; those in `again`, and all with a history, go before new ones."""
        units &= self._wanted.get(page, 0)
        if units and page in self._histories:
            history = self._histories[page]
            for ready, some in (
                (self._given_up, bitmap_of(history.given_up)),
                (self._alone, history.alone),
            ):
                _add(ready, page, units & some)
                units &= ~some
            again |= history.all_suspects | bitmap_of(history.tries)
        _add(self._again, page, units & again)
        _add(self._new, page, units & ~again)
        self._ready_count += units.bit_count()

    def _retry(self, page: int, units: int, now: float) -> None:
        """These units have raised, and have attempts left."""
        tries = [(offset, self._histories[page].count_try(offset)) for offset in offsets_of(units)]
        self._delay(page, [(offset, self._delay_after(count)) for offset, count in tries], now)

    def _delay(self, page: int, delays_s: Iterable[tuple[int, float]], now: float) -> None:
        """Have the unit at each offset run again after its delay."""
        by_delay: defaultdict[float, int] = defaultdict(int)  # sets of units
        for offset, delay_s in delays_s:
            step = self._random.randrange(JITTER_STEPS) if self._random else 0
            by_delay[delay_s * (1 + JITTER * step / JITTER_STEPS)] |= 1 << offset
        for delay_s, delayed in by_delay.items():
            heapq.heappush(self._delayed, (now + delay_s, page, delayed))

    def _delay_after(self, tries: int) -> float:
        delays_s = self._options.delays_s
        return delays_s[min(tries, len(delays_s)) - 1]


def _add(sets: dict[int, int], page: int, units: int) -> None:
    if units:
        sets[page] = sets.get(page, 0) | units


def _take_first(sets: dict[int, int]) -> tuple[int, int]:
    """Remove the first unit; returns its page, and the set of it."""
    page = min(sets)
    units = sets.pop(page)
    _add(sets, page, units & ~lowest_bits(units, 1))
    return page, lowest_bits(units, 1)
