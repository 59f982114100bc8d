"""A batch whose units have many rows: their sums, and the fence of a unit."""

from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from raycons.features.jobs.maps.core.planner import Run, RunPlanner
from raycons.features.jobs.maps.running.row_unit import RowUnit, Superseded
from raycons.features.jobs.maps.running.rows import FIRST_FAILURES_S, RowSums
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.storage.plans import StoredPlans
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import RowRecords, UnitRows
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec, RowCounts
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, results

SPEC = BatchSpec("a", 4, output="/out", rows=RowCounts(1000, 0, 1400))
SELECTION = UnitSelection([(2, 4)])
MISSING = {0: 0b111100}


def test_the_sums_have_the_last_count_of_each_selected_unit() -> None:
    sums = RowSums(SPEC, SELECTION, MISSING)
    for unit, done, failed in [(0, 99, 9), (2, 50, 0), (3, 10, 1), (2, 30, 2)]:
        sums.take(unit, UnitRows(done, failed, False, SPEC.tries), 0.0)
    assert sums.counts == RowCounts(1040, 3, 1400)


def test_rows_that_get_another_try_no_longer_count_as_failed() -> None:
    sums = RowSums(replace(SPEC, source="edited"), SELECTION, {0: 1 << 2})
    sums.take(2, UnitRows(199, 1, True, SPEC.tries), 0.0)
    sums.take(3, UnitRows(190, 10, True, SPEC.tries), 0.0)  # its result stands
    assert sums.counts == RowCounts(1389, 10, 1400)


def test_the_good_rows_beside_a_failed_one_count_before_their_unit_reports() -> None:
    sums = RowSums(replace(SPEC, kept_rows=399), SELECTION, MISSING)
    assert sums.counts.done == 1399
    sums.take(2, UnitRows(400, 0, True, SPEC.tries), 0.0)
    assert sums.counts.done == 1400


def test_an_estimate_follows_the_units_that_have_ended() -> None:
    sums = RowSums(
        replace(SPEC, rows=RowCounts(1000, 0, 1000, is_estimate=True)), SELECTION, MISSING
    )
    sums.take(2, UnitRows(7, 0, False, SPEC.tries), 0.0)
    assert sums.counts.total == 1007
    sums.take(3, UnitRows(48, 2, True, SPEC.tries), 0.0)
    assert sums.counts == RowCounts(1055, 2, 1200, is_estimate=True)


@pytest.mark.parametrize(
    ("spec", "rows", "words"),
    [
        (SPEC, UnitRows(0, 10, False, SPEC.tries, "KeyError"), "failed. Fix the function"),
        (SPEC, UnitRows(1, 10, False, SPEC.tries, "KeyError"), ""),
        (SPEC, UnitRows(0, 10, False, SPEC.tries), ""),  # lines that are no rows
        (replace(SPEC, max_failed=11), UnitRows(0, 10, False, SPEC.tries, "KeyError"), ""),
        (replace(SPEC, max_failed=10), UnitRows(5, 10, False, SPEC.tries), "max_failed is 10"),
        (replace(SPEC, max_failed=10, retried=7), UnitRows(5, 10, False, SPEC.tries), ""),
    ],
)
def test_which_failures_pause_a_batch(spec: BatchSpec, rows: UnitRows, words: str) -> None:
    sums = RowSums(spec, SELECTION, MISSING)
    sums.take(2, rows, 0.0)
    reason = sums.reason_to_pause(FIRST_FAILURES_S)
    assert words in reason and bool(reason) == bool(words)
    assert spec.max_failed or not sums.reason_to_pause(0.0)  # other workers may yet succeed


def passes_fence(_: Any) -> bool:
    try:
        RowUnit.current().fence(has_failures=False)
    except Superseded:
        return False
    return True


@pytest.mark.parametrize("change", ["", "a later run", "not selected"])
def test_only_the_latest_run_of_a_selected_unit_passes_the_fence(change: str) -> None:
    with in_memory_client() as client:
        id = create_batch(client, "a", passes_fence, [0], output="/out")
        runs = []
        for last_number in (0, 10)[: 1 + (change == "a later run")]:
            planner = RunPlanner(SPEC.run_options, slots=1, last_number=last_number)
            planner.replan({0: 1}, SPEC.run_options)
            runs.append(planner.next_run(0.0))
            client.run(lambda it: StoredPlans(BatchRecords(it, id)).store(planner, SPEC))  # noqa: B023
        if change == "not selected":
            client.run(
                lambda it: BatchRecords(it, id).update_spec(lambda now: replace(now, total=0))
            )
        assert runs[0] is not None
        BatchWorker(client, id).execute(runs[0])
        assert results(client, id) == [not change]


def counts_its_rows(number: int) -> None:
    unit = RowUnit.current()
    assert unit.last_death() is None
    unit.count(UnitRows(number, 0, is_last=True))


def test_the_last_counts_of_small_units_are_stored_with_their_results() -> None:
    with in_memory_client() as client:
        id = create_batch(client, "a", counts_its_rows, [5, 6, 7], output="/out")
        with mock.patch.object(RowRecords, "put") as put:
            BatchWorker(client, id).execute(Run(1, 0, 0b111, {}))
        _, counted = client.run(lambda it: BatchRecords(it, id).rows.all())
    assert {unit: rows.done for unit, rows in counted.items()} == {0: 5, 1: 6, 2: 7}
    assert not put.called
