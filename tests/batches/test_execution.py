"""A worker stores its answers in time, and none that another worker has stored before."""

from __future__ import annotations

import pytest

from raycons.batches.core.bitmaps import PAGE, range_bitmap
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.execution import (
    MAX_S,
    RECORD_BYTES,
    STORE_EVERY_S,
    ExecuteUnit,
    ResultRecord,
    RunExecution,
    StoreResults,
    UnitResult,
)
from raycons.batches.core.planner import Run, RunReport

GOOD, BAD = UnitResult(b"good"), UnitResult(b"bad", failed=True)


def execution(
    units: int, recorded: int = 0, *, attempts: int = 1, careful: bool = False
) -> RunExecution:
    run = Run(1, 2, units, {}, careful)
    return RunExecution(run, DoneBitmap(recorded), attempts=attempts, now=0.0)


def test_the_answers_of_a_run_are_stored_together() -> None:
    run = execution(range_bitmap(0, 5), recorded=0b100)
    for place in (0, 1, 3, 4):
        assert run.next_step(0.1) == ExecuteUnit(2 * PAGE + place)
        run.answered(BAD if place == 1 else GOOD, 0.2)
    change = run.next_step(0.3)
    records = [ResultRecord(2 * PAGE, [GOOD, BAD]), ResultRecord(2 * PAGE + 3, [GOOD, GOOD])]
    assert change == StoreResults(DoneBitmap(0b11111, 0b10), records)
    run.stored(change, 0.4)
    assert run.next_step(0.4) == RunReport(
        0b11111, 0, 4, pytest.approx(4 * 0.1), pytest.approx(0.0)
    )


def test_answers_are_stored_every_second_and_when_they_are_large() -> None:
    for now, data in ((STORE_EVERY_S, b""), (0.0, bytes(RECORD_BYTES))):
        run = execution(0b11)
        run.next_step(0.0)
        run.answered(UnitResult(data), 0.0)
        change = run.next_step(now)
        assert isinstance(change, StoreResults)
        run.stored(change, now)
        assert isinstance(run.next_step(now), ExecuteUnit)


def test_a_run_that_takes_too_long_returns_the_rest() -> None:
    run = execution(0b111)
    assert isinstance(run.next_step(MAX_S), ExecuteUnit)  # at least one unit runs
    run.answered(GOOD, MAX_S + 1)
    change = run.next_step(MAX_S)
    assert isinstance(change, StoreResults)
    run.stored(change, MAX_S)
    assert run.next_step(MAX_S) == RunReport(0b1, 0, 1, 1.0, overhead_s=MAX_S - 1.0)


def test_what_another_worker_has_stored_is_left_to_it() -> None:
    run = execution(range_bitmap(0, 4))
    for _ in range(2):
        run.next_step(0.0)
        run.answered(GOOD, 0.0)
    assert isinstance(run.next_step(STORE_EVERY_S), StoreResults)
    run.refused(DoneBitmap(0b101, 0b100))
    change = run.next_step(STORE_EVERY_S)
    assert change == StoreResults(DoneBitmap(0b111, 0b100), [ResultRecord(2 * PAGE + 1, [GOOD])])
    run.stored(change, STORE_EVERY_S)
    assert run.next_step(STORE_EVERY_S) == ExecuteUnit(2 * PAGE + 3)


def test_an_answer_whose_store_had_an_unknown_outcome_is_not_stored_again() -> None:
    run = execution(0b1)
    run.next_step(0.0)
    run.answered(GOOD, 0.0)
    change = run.next_step(0.0)
    assert isinstance(change, StoreResults)
    run.refused(change.coverage)  # it had been stored
    assert run.next_step(0.0) == RunReport(0b1, 0, 1, 0.0)


def test_in_a_careful_run_the_first_unit_without_an_answer_is_the_one_that_runs() -> None:
    run = execution(0b111, attempts=2, careful=True)
    run.next_step(0.0)
    run.answered(GOOD, 0.0)
    change = run.next_step(0.0)
    assert isinstance(change, StoreResults)
    run.stored(change, 0.0)
    assert run.next_step(0.0) == ExecuteUnit(2 * PAGE + 1)
    run.answered(BAD, 0.0)
    assert run.next_step(0.0) == RunReport(0b1, 0b10, 2, 0.0)
