"""Carries out one run in its worker, without clock and I/O.

    execution = Execution(run, coverage, attempts=1)
    match execution.next_step(now):
        case Execute(unit): ...       run the unit; then `answered`
        case Store() as change: ...   store it unless the coverage of the page has changed since it
                                      was read; then `stored`, or `refused` with the present one
        case Report() as report: ...  the end, for `RunPlanner.finished`

If the outcome of a `StoreResults` is unknown, the worker reads the coverage again and calls
`refused`. The answers that had been stored are in it, and are not stored again.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from raycons.batches.core.bitmaps import PAGE, bitmap_ranges, lowest_bits
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.planner import RUN_S, Run, RunReport

STORE_EVERY_S = 1.0  # the most work that is repeated after a death, besides the unit that ran
RECORD_BYTES = 256 << 10  # the usual size of the answers after which they are stored
MAX_S = 2 * RUN_S  # after which a run returns the units that have not begun


class UnitResult(NamedTuple):
    """What a unit returned or raised, encoded."""

    data: bytes
    failed: bool = False


class ResultRecord(NamedTuple):
    """The answers of consecutive units."""

    first: int
    answers: list[UnitResult]


class ExecuteUnit(NamedTuple):
    """Run this unit."""

    unit: int


class StoreResults(NamedTuple):
    """Store these records together with the new coverage of the page."""

    coverage: DoneBitmap
    records: list[ResultRecord]


class RunExecution:
    """One run in its worker."""

    def __init__(
        self,
        run: Run,
        coverage: DoneBitmap,
        *,
        attempts: int,
        now: float,
        record_bytes: int = RECORD_BYTES,
    ) -> None:
        """Begin with the coverage of the page; `now` is when the worker asked for it."""
        self._run = run
        self._coverage = coverage
        self._attempts = attempts
        self._record_bytes = record_bytes
        self._left = run.units
        self._unit = 0  # the set of the unit that runs
        self._answers: dict[int, UnitResult] = {}  # that are not stored, by place in the page
        self._size_bytes = 0  # of them
        self._raised = 0  # units that can be tried again
        self._executed = 0
        self._worked_s = 0.0  # in units, without the time for storing
        self._began_at = self._stored_at = self._unit_began_at = now

    def next_step(self, now: float) -> ExecuteUnit | StoreResults | RunReport:
        """What the worker does now."""
        self._left &= ~self._coverage.recorded  # other workers may have run them
        is_late = self._executed > 0 and now - self._began_at >= MAX_S
        # A careful run ends with a unit that raises: the next one would not be the first without an
        # answer, which is blamed if the worker dies.
        is_over = not self._left or is_late or (self._run.careful and self._raised != 0)
        if self._answers and (
            is_over
            or self._run.careful
            or self._size_bytes >= self._record_bytes
            or now - self._stored_at >= STORE_EVERY_S
        ):
            return self._store()
        if is_over:
            return RunReport(
                self._coverage.recorded,
                self._raised,
                self._executed,
                self._worked_s,
                overhead_s=now - self._began_at - self._worked_s,
            )
        self._unit = lowest_bits(self._left, 1)
        self._unit_began_at = now
        self._left ^= self._unit
        return ExecuteUnit(self._run.page * PAGE + self._place())

    def answered(self, answer: UnitResult, now: float, *, is_final: bool = False) -> None:
        """The unit of the last `ExecuteUnit` has returned or raised; `is_final`: no attempt
        follows.
        """
        self._executed += 1
        self._worked_s += now - self._unit_began_at
        place = self._place()
        if answer.failed and not is_final and self._run.tries.get(place, 0) + 1 < self._attempts:
            self._raised |= self._unit
        else:
            self._answers[place] = answer
            self._size_bytes += len(answer.data)

    def stored(self, change: StoreResults, now: float) -> None:
        """The store has accepted the change."""
        self._coverage = change.coverage
        self._answers.clear()
        self._size_bytes = 0
        self._stored_at = now

    def refused(self, coverage: DoneBitmap) -> None:
        """The store has refused the last change, because the page has this coverage now."""
        self._coverage = coverage
        for place in [each for each in self._answers if coverage.recorded >> each & 1]:
            self._size_bytes -= len(self._answers.pop(place).data)

    def _place(self) -> int:
        return self._unit.bit_length() - 1

    def _store(self) -> StoreResults:
        return store_effect_for(self._run.page, self._coverage, self._answers)


def store_effect_for(
    page: int, before: DoneBitmap, answers: Mapping[int, UnitResult]
) -> StoreResults:
    """What adds these answers, which are given by their places in the page."""
    recorded = sum(1 << place for place in answers)
    failed = sum(1 << place for place, answer in answers.items() if answer.failed)
    return StoreResults(
        DoneBitmap(before.recorded | recorded, before.failed | failed),
        [
            ResultRecord(page * PAGE + first, [answers[place] for place in range(first, end)])
            for first, end in bitmap_ranges(recorded)
        ],
    )
