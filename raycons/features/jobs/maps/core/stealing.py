"""Plans the units of many rows, by work stealing. It has no clock and no I/O.

A worker overlaps the units of one run, and its calls drain when the run ends. So runs are long.

Rules of this file
- A run gets an even share of the unfinished units. If a worker has nothing to do, all runs give
  back the units beyond their share that have not begun.
- A death in a run with several units counts against none. Those that may have been open become
  suspects. A suspect, and a unit that has seen a death, runs by itself until it has a result.
"""

import math
from random import Random

from raycons.features.jobs.maps.core.bitmaps import PAGE, bitmap_of, from_bytes, lowest_bits
from raycons.features.jobs.maps.core.blame import WorkerDeath
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.core.runs import RunOptions, RunStatus
from raycons.features.jobs.maps.core.triage import TriagePlanner

UNREPORTED = 4  # units that a run may have opened since its last status


class StealingPlanner(TriagePlanner):
    """Hands out the shards of a job. Its caller publishes `run_limit` to the workers."""

    runs_per_page = PAGE

    def __init__(
        self, options: RunOptions, *, slots: int, last_number: int = 0, random: Random
    ) -> None:
        super().__init__(options, slots=slots, last_number=last_number, random=random)
        self._open: dict[int, int] = {}  # how many units each run has reported, by its number

    @property
    def run_limit(self) -> int:
        """The number of units that each run may keep; 0: all."""
        if self._alone:  # it waits for the end of all runs
            return 1
        is_idle = not self._ready_count and len(self._running) < self.slots
        return max(self._unfinished // self.slots, 1) if is_idle and self._running else 0

    @property
    def missing_slots(self) -> int:
        if self._options.parallel or self.blocked_reason:
            return 0
        return max(min(self.slots, self._unfinished - self.slots), 0)

    def progressed(self, run: Run, status: RunStatus, now: float) -> None:
        if present := self._running.get(run.number):
            self._open[run.number] = len(status.calls)
            has_stored = present.units & from_bytes(status.recorded) and not status.write_error
            if has_stored and status.worker is not None:
                self.writers.stored(status.worker, now)
        super().progressed(run, status, now)

    def died(self, run: Run, recorded: int, death: WorkerDeath, now: float) -> None:
        present = self._running.get(run.number)
        if present and present.units.bit_count() > 1 and (left := present.units & ~recorded):
            closed = left & ~lowest_bits(left, self._open.get(run.number, 0) + UNREPORTED)
            self._running[run.number] = present._replace(units=present.units & ~closed)
            self._make_ready(run.page, closed)
            # The likely cause becomes careful. If it was already, it would blame its rows.
            if oldest := lowest_bits(left, 1) & ~death.saved:
                deaths = self._histories[run.page].last_deaths
                deaths[oldest.bit_length() - 1] = run.number, death.cause, death.reason
            death = death._replace(saved=0)
        super().died(run, recorded, death, now)

    @property
    def _unfinished(self) -> int:
        return self._ready_count + sum(run.units.bit_count() for run in self._running.values())

    @property
    def _runs_per_slot(self) -> int:
        return 1

    def _split_off_run(self, page: int, ready: int) -> Run:
        history, first = self._histories[page], ready & self._urgent[page] or ready
        isolated = history.all_suspects | bitmap_of(history.last_deaths)
        if self.has_single_calls or lowest_bits(first, 1) & isolated:
            return self._begin_ready(page, lowest_bits(first, 1))
        free = self.slots - len(self._running)
        count = math.ceil(min(self._unfinished / self.slots, self._ready_count / free))
        # A worker opens its units in their order, so no others may precede these.
        later = (ready | self._new.get(page, 0)) >> first.bit_length() << first.bit_length()
        return self._begin_ready(page, lowest_bits((first | later) & ~isolated, count))

    def _end(self, run: Run, recorded: int) -> int | None:
        self._open.pop(run.number, None)
        return super()._end(run, recorded)
