"""A worker stores its results in time, and none that another worker has stored before."""

from typing import Any

import pytest

from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, from_bytes, range_bitmap
from raycons.features.jobs.maps.core.execution import (
    RECORD_BYTES,
    STORE_EVERY_S,
    UNSTORED_S,
    Call,
    ResultRecord,
    RunExecution,
    StoreResults,
    UnitResult,
)
from raycons.features.jobs.maps.core.planner import MAX_RUN_S, Run, RunReport
from raycons.features.jobs.maps.core.runs import STATUS_S, RunOptions

GOOD, BAD = UnitResult(b"good"), UnitResult(b"bad", failed=True)


def execution(
    units: int, recorded: int = 0, *, careful: bool = False, **options: Any
) -> RunExecution:
    run = Run(1, 2, units, {}, careful)
    return RunExecution(run, DoneBitmap(recorded), RunOptions(**options), now=0.0)


def begin(run: RunExecution, now: float = 0.0) -> Call:
    call = run.next_call(now)
    assert call is not None
    return call


def store(run: RunExecution, now: float = 0.0) -> StoreResults:
    change = run.next_store()
    assert change is not None and run.has_store(now)
    run.stored(change, now)
    return change


def test_the_answers_of_a_quick_run_are_stored_together_and_without_a_status() -> None:
    run = execution(range_bitmap(0, 5), recorded=0b100)
    for offset in (0, 1, 3, 4):
        assert not run.has_store(0.1)
        call = begin(run, 0.1)
        assert call.offsets == [offset]
        run.returned(call, [BAD if offset == 1 else GOOD], 0.2)
    records = [ResultRecord(2 * PAGE, [GOOD, BAD]), ResultRecord(2 * PAGE + 3, [GOOD, GOOD])]
    assert store(run, 0.3) == StoreResults(DoneBitmap(0b11111, 0b10), records)
    assert run.is_over
    assert run.next_status(0.4) is None
    assert run.report(0.5) == RunReport(0b11111, 0, 4, pytest.approx(0.4), pytest.approx(0.1))


def test_answers_are_stored_while_a_call_goes_on() -> None:
    run = execution(0b11)
    run.returned(begin(run), [GOOD], 0.0)
    begin(run)
    assert store(run, STORE_EVERY_S).bitmap == DoneBitmap(0b1)


@pytest.mark.parametrize(("now", "size"), [(UNSTORED_S, 0), (0.0, RECORD_BYTES)])
def test_the_next_call_waits_for_old_or_large_answers(now: float, size: int) -> None:
    run = execution(0b11)
    run.returned(begin(run), [UnitResult(bytes(size))], now)
    assert run.must_wait(now)
    store(run, now)
    assert not run.must_wait(now)


def test_one_transaction_has_few_large_answers() -> None:
    run = execution(range_bitmap(0, 8), batch_size=8)
    run.returned(begin(run), [UnitResult(bytes(RECORD_BYTES // 2))] * 8, 0.0)
    stored = [[(first, len(results)) for first, results in store(run).records] for _ in range(2)]
    assert [[(first % PAGE, count) for first, count in each] for each in stored] == [
        [(0, 2), (2, 2), (4, 2), (6, 1)],
        [(7, 1)],
    ]


def test_a_run_that_takes_too_long_gives_back_the_rest() -> None:
    run = execution(0b111)
    begin(run, MAX_RUN_S)  # at least one unit runs
    run.give_back_if_late(MAX_RUN_S + 1)
    status = run.next_status(MAX_RUN_S + 1)
    assert status is not None
    assert (from_bytes(status.given_back), status.calls) == (0b110, [([0], MAX_RUN_S)])
    assert run.next_call(MAX_RUN_S + 1) is None
    assert run.next_status(3600.0) is None  # it has no news


def test_what_another_worker_has_stored_is_left_to_it() -> None:
    run = execution(range_bitmap(0, 4))
    for _ in range(2):
        run.returned(begin(run), [GOOD], 0.0)
    run.store_rejected(DoneBitmap(0b101, 0b100))
    assert store(run, STORE_EVERY_S) == StoreResults(
        DoneBitmap(0b111, 0b100), [ResultRecord(2 * PAGE + 1, [GOOD])]
    )
    assert begin(run).offsets == [3]


def test_an_answer_whose_store_had_an_unknown_outcome_is_not_stored_again() -> None:
    run = execution(0b1)
    run.returned(begin(run), [GOOD], 0.0)
    run.store_rejected(DoneBitmap(0b1))  # it had been stored
    assert run.is_over


def test_in_a_careful_run_the_first_unit_without_an_answer_is_the_one_that_runs() -> None:
    run = execution(0b111, attempts=2, careful=True)
    run.returned(begin(run), [GOOD], 0.0)
    assert run.must_wait(0.0)
    store(run)
    run.raised(begin(run), BAD, 0.0)
    assert run.is_over
    assert run.report(0.0) == RunReport(0b1, 0b10, 2, 0.0)


def test_with_a_time_limit_no_call_begins_long_after_a_status() -> None:
    run = execution(0b11, at_most_s=60.0)
    for now in (0.0, STATUS_S):
        assert run.must_wait(now)
        assert run.next_status(now)
        assert not run.must_wait(now)
        run.returned(begin(run, now), [GOOD], now)


def test_a_run_begins_no_unit_after_max_failed() -> None:
    run = execution(range_bitmap(0, 9), max_failed=2)
    while call := run.next_call(0.0):
        run.raised(call, BAD, 0.0)
    assert store(run).bitmap == DoneBitmap(0b11, 0b11)
