"""Decides which units of a batch run next, without clock and I/O.

    planner = Planner(missing, slots=8)
    while run := planner.next_run(now): ...       hand it to a worker
    planner.finished(run, report, now)            the worker has come to the end of it
    planner.died(run, recorded, reason, now)      the worker has died in it

Rules of this file
- All that lasts is in the store. A planner begins with the units that have no answer there, and
  with the deaths, and may be replaced at any time. Several planners of one batch only repeat each
  other's work.
- A run is a proposal. Its worker skips units that have got an answer, and returns those for which
  the time was too short. So a wrong estimate of the pace costs little.
- A death is blamed on a unit only in a careful run, whose worker stores each answer before the next
  unit begins. The first unit without an answer is then the one that ran.
- Another run may be the cause of a death, if it has filled the memory or shares the process. Such a
  death never fails a unit, unless the unit ran alone: its last try waits until nothing else runs.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from sortedcontainers import SortedDict

from raycons.batches.core.bitmaps import bitmap_ranges, lowest_bits

RUN_S = 1.0  # the planned duration of a run
MIN_RUN_S = 0.05  # near the end, and at least twice what a run takes besides its units
RUNS_PER_SLOT = 2  # one runs, and one waits beside it, so that the slot is never idle
# Workers that store answers of one page at the same time delay each other, because only one of them
# succeeds and the others repeat it. After so many runs the planner begins another page.
RUNS_PER_PAGE = 32
# A unit whose workers die is given up after its attempts, but not before so many deaths: one or two
# may have other reasons, such as a host that was taken away.
MIN_DEATHS = 3
# For a unit that has to run alone, no others begin for so long. If some still run then, the batch
# goes on, and the unit waits for its end.
DRAIN_S = 30.0
NEVER = 2**31  # attempts or deaths without a limit


class Run(NamedTuple):
    """Some units of a page, for one worker."""

    number: int
    page: int
    units: int  # see `unitsets`
    tries: Mapping[int, int]  # how often units have been tried before, by their place in the page
    careful: bool = False  # store each answer before the next unit begins
    given_up: str = ""  # record the only unit as failed: it kills its workers, the last like this


class RunReport(NamedTuple):
    """What the worker of a run says at its end."""

    recorded: int  # the units of the page with an answer, of this run and of others
    raised: int  # the units of this run that raised, and have attempts left
    executed: int  # the number of units that ran
    took_s: float  # to run them
    overhead_s: float = 0.0  # to read their inputs, and to store their answers


class WorkerDeaths(NamedTuple):
    """What the deaths of workers have shown about the units of a page."""

    careful: int  # units whose worker has died
    alone: int  # units that run only while no other one does
    tries: dict[int, int]  # by place in the page
    given_up: dict[int, str]  # the reason of the last death, by place


class RunPlanner:
    """Hands out the units of one batch."""

    def __init__(
        self,
        missing: Mapping[int, int],
        *,
        slots: int,
        attempts: int = 1,
        delays_s: Sequence[float] = (0.0,),
    ) -> None:
        """Plan for the `missing` units, which are sets by page.

        `slots` workers run at the same time. A unit that raises is tried again until it has had
        its `attempts`. `delays_s` has the pause after each; the last one repeats.
        """
        self.slots = slots
        self.runs_per_slot = RUNS_PER_SLOT
        self.max_deaths = 0  # after which a unit fails; 0: its attempts, at least LEAST_DEATHS
        self.has_single_units = False  # in each run, so that Ray's count of tasks is one of units
        self._numbers = 0
        self._unit_s: float | None = None  # the duration of a unit; None: none has ended
        self._overhead_s = 0.0  # the duration of a run without its units
        self._ready: SortedDict[int, int] = SortedDict()  # sets of units that can run, by page
        self._ready_count = 0
        self._delayed: list[tuple[float, int, int]] = []  # a heap: the time, the page, the units
        self._given_up: list[tuple[int, int, str]] = []  # the page, the unit, the reason
        self._running: dict[int, Run] = {}  # by number
        self._runs_of: Counter[int] = Counter()  # by page
        self._careful: dict[int, int] = {}  # units whose worker has died, by page
        self._alone: dict[int, int] = {}  # units that run only while no other one does, by page
        self._ready_alone: dict[
            int, int
        ] = {}  # those of them that can run; not in `_wait_for_socket`
        self._drains_until = 0.0
        self._is_exclusive = False  # whether one of them runs
        self._tries: dict[int, dict[int, int]] = {}  # by page, and by place in the page
        self.replan(missing, attempts=attempts, delays_s=delays_s)

    def replan(
        self, missing: Mapping[int, int], *, attempts: int, delays_s: Sequence[float]
    ) -> None:
        """Plan for these units from now on. Runs under way go on, and delays last."""
        self._wanted = missing
        self._attempts = attempts
        self._delays_s = delays_s
        self._delayed = [each for each in self._delayed if each[2] & missing.get(each[1], 0)]
        heapq.heapify(self._delayed)
        free = dict(missing)
        for page, units in (
            *((run.page, run.units) for run in self._running.values()),
            *(each[1:] for each in self._delayed),
            *(each[:2] for each in self._given_up),
        ):
            free[page] = free.get(page, 0) & ~units
        self._ready.clear()
        self._ready_alone.clear()
        self._ready_count = 0
        for page, units in free.items():
            self._make_ready(page, units)

    def deaths(self, page: int) -> WorkerDeaths:
        """What the next planner should know about the deaths in a page."""
        given_up = {
            unit.bit_length() - 1: reason for each, unit, reason in self._given_up if each == page
        }
        for run in self._running.values():
            if run.given_up and run.page == page:
                given_up[run.units.bit_length() - 1] = run.given_up
        careful, alone = self._careful.get(page, 0), self._alone.get(page, 0)
        return WorkerDeaths(careful, alone, dict(self._tries.get(page, {})), given_up)

    def restore(self, deaths: Mapping[int, WorkerDeaths], missing: Mapping[int, int]) -> None:
        """Take over the deaths that an earlier planner has seen, by page, before `replan`."""
        for page, each in deaths.items():
            left = missing.get(page, 0)
            self._careful[page], self._alone[page] = each.careful & left, each.alone & left
            self._tries[page] = {place: n for place, n in each.tries.items() if left >> place & 1}
            for place, reason in each.given_up.items():
                if left >> place & 1:
                    self._given_up.append((page, 1 << place, reason))

    @property
    def is_done(self) -> bool:
        """Whether every unit has an answer."""
        waiting = self._ready or self._ready_alone or self._delayed or self._given_up
        return not (waiting or self._running)

    @property
    def wake_at(self) -> float | None:
        """When a delayed unit can run; None: there is none."""
        return self._delayed[0][0] if self._delayed else None

    def next_run(self, now: float) -> Run | None:
        """The next run to hand out; None: there are enough, or nothing can run now."""
        while self._delayed and self._delayed[0][0] <= now:
            _, page, units = heapq.heappop(self._delayed)
            self._make_ready(page, units)
        if self._is_exclusive:
            return None
        if self._given_up:
            page, unit, reason = self._given_up.pop()
            return self._begin(page, unit, careful=True, given_up=reason)
        if self._ready_alone and not self._running:
            return self._begin_alone(min(self._ready_alone))
        if self._ready_alone and now < self._drains_until:
            return None
        if len(self._running) < self.runs_per_slot * self.slots:
            for page, ready in self._ready.items():
                if self._runs_of[page] < RUNS_PER_PAGE:
                    return self._cut(page, ready)
        return None

    def finished(self, run: Run, report: RunReport, now: float) -> None:
        """The worker of `run` has ended it."""
        if not self._ended(run):
            return
        if report.executed:
            unit_s = max(report.took_s / report.executed, 1e-6)
            self._unit_s = unit_s if self._unit_s is None else (self._unit_s + unit_s) / 2
            self._overhead_s = (self._overhead_s + report.overhead_s) / 2
        left = run.units & ~report.recorded
        for place in run.tries:
            if not left >> place & 1:
                del self._tries[run.page][place]
        if run.page in self._alone:  # a unit that `retry` releases begins like any other
            self._alone[run.page] &= ~report.recorded
        raised = left & report.raised
        self._make_ready(run.page, left & ~raised)
        self._count_try(run.page, raised)
        self._delay(run.page, raised, now)

    def died(
        self, run: Run, recorded: int, reason: str, now: float, *, is_shared: bool = False
    ) -> None:
        """The worker of `run` has died; `recorded` are the units of its page with an answer now.

        `is_shared`: another run can cause such a death.
        """
        is_certain = self._is_exclusive or not is_shared
        if not self._ended(run):
            return
        left = run.units & ~recorded
        suspect = lowest_bits(left, 1) if run.careful else 0
        self._careful[run.page] = self._careful.get(run.page, 0) | left
        self._make_ready(run.page, left & ~suspect)
        allowed = self.max_deaths or max(self._attempts, MIN_DEATHS)
        tries = self._count_try(run.page, suspect)
        remaining = allowed - tries
        if remaining <= 0 and is_certain:
            self._given_up.append((run.page, suspect, reason))
            return
        if remaining <= 1 and not is_certain:
            self._alone[run.page] = self._alone.get(run.page, 0) | suspect
            self._drains_until = now + self._delay_after(tries) + DRAIN_S
        self._delay(run.page, suspect, now)

    def _begin_alone(self, page: int) -> Run:
        unit = lowest_bits(self._ready_alone[page], 1)
        self._ready_alone[page] ^= unit
        if not self._ready_alone[page]:
            del self._ready_alone[page]
        self._is_exclusive = True
        return self._begin(page, unit, careful=True)

    def _cut(self, page: int, ready: int) -> Run:
        """Begin a run with the first units of a page."""
        # So that all end together. The first runs have as many units, too: they return those for
        # which they have no time, and then the pace is known.
        count = self._ready_count / (RUNS_PER_SLOT * self.slots)
        if self._unit_s is not None:
            least_s = min(max(MIN_RUN_S, 2 * self._overhead_s), RUN_S)
            count = min(max(count, least_s / self._unit_s), RUN_S / self._unit_s)
        if self.has_single_units:
            count = 1
        # Where the first death counts, it must show which unit ran.
        careful = ready if self.max_deaths == 1 else self._careful.get(page, 0)
        is_careful = lowest_bits(ready, 1) & careful != 0
        units = lowest_bits(ready & careful if is_careful else ready & ~careful, max(1, int(count)))
        self._ready_count -= units.bit_count()
        self._ready[page] = ready & ~units
        if not self._ready[page]:
            del self._ready[page]
        # To store the answer of a single unit at once costs nothing.
        return self._begin(page, units, careful=is_careful or units.bit_count() == 1)

    def _begin(self, page: int, units: int, *, careful: bool, given_up: str = "") -> Run:
        tries = {place: n for place, n in self._tries.get(page, {}).items() if units >> place & 1}
        self._numbers += 1
        run = Run(self._numbers, page, units, tries, careful, given_up)
        self._running[run.number] = run
        self._runs_of[page] += 1
        return run

    def _ended(self, run: Run) -> bool:
        """Note the end of a run; returns whether it was still running."""
        if self._running.pop(run.number, None) is None:
            return False  # Ray repeats calls
        self._runs_of[run.page] -= 1
        self._is_exclusive = False
        return True

    def _make_ready(self, page: int, units: int) -> None:
        units &= self._wanted.get(page, 0)
        if alone := units & self._alone.get(page, 0):
            self._ready_alone[page] = self._ready_alone.get(page, 0) | alone
        if units := units & ~alone:
            self._ready[page] = self._ready.get(page, 0) | units
            self._ready_count += units.bit_count()

    def _delay(self, page: int, units: int, now: float) -> None:
        by_delay: defaultdict[float, int] = defaultdict(int)  # sets of units
        for first, end in bitmap_ranges(units):
            for place in range(first, end):
                by_delay[self._delay_after(self._tries[page][place])] |= 1 << place
        for delay_s, delayed in by_delay.items():
            heapq.heappush(self._delayed, (now + delay_s, page, delayed))

    def _delay_after(self, tries: int) -> float:
        return self._delays_s[min(tries, len(self._delays_s)) - 1]

    def _count_try(self, page: int, units: int) -> int:
        """Count one more try for each of these units; returns the most that one of them has had."""
        tries = self._tries.setdefault(page, {}) if units else {}
        places = [place for first, end in bitmap_ranges(units) for place in range(first, end)]
        for place in places:
            tries[place] = tries.get(place, 0) + 1
        return max((tries[place] for place in places), default=0)
