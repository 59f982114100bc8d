"""The planner learns the pace, keeps the slots busy, and hands out the first units first."""

from __future__ import annotations

from collections import Counter

import pytest

from raycons.batches.core.bitmaps import PAGE, range_bitmap
from raycons.batches.core.planner import (
    DRAIN_S,
    MIN_RUN_S,
    RUN_S,
    RUNS_PER_PAGE,
    RUNS_PER_SLOT,
    Run,
    RunPlanner,
    RunReport,
)
from raycons.batches.storage.selection import UnitSelection
from tests.work import counted_calls


def units(total: int) -> dict[int, int]:
    """That many units, by page."""
    return UnitSelection([(0, total)]).pages


def handed_out(planner: RunPlanner, now: float = 0.0) -> list[Run]:
    runs = []
    while run := planner.next_run(now):
        runs.append(run)
    return runs


def finish(planner: RunPlanner, run: Run, unit_s: float, now: float = 0.0) -> None:
    executed = run.units.bit_count()
    planner.finished(run, RunReport(run.units, 0, executed, executed * unit_s), now)


def paced(unit_s: float, total: int, slots: int = 1) -> RunPlanner:
    """A planner that knows the pace, and has one run less than it may have."""
    planner = RunPlanner(units(total), slots=slots)
    first, *_ = handed_out(planner)
    planner.finished(first, RunReport(0, 0, 1, unit_s), 0.0)
    return planner


def test_each_slot_has_a_run_and_another_that_waits() -> None:
    planner = RunPlanner(units(100), slots=4)
    runs = handed_out(planner)
    assert len(runs) == 4 * RUNS_PER_SLOT
    assert runs[0].units == range_bitmap(0, 100 // len(runs))
    finish(planner, runs[2], 0.1)
    assert len(handed_out(planner)) == 1


def test_a_run_takes_a_second() -> None:
    (run,) = handed_out(paced(0.02, 10 * PAGE))
    assert run.units == range_bitmap(0, int(RUN_S / 0.02))


def test_the_last_runs_are_shorter_but_worth_their_start() -> None:
    planner, counts = RunPlanner(units(1000), slots=2), []
    runs = handed_out(planner)
    while runs:
        finish(planner, runs.pop(0), 0.005)
        runs += handed_out(planner)
        counts.append(runs[-1].units.bit_count() if runs else 0)
    assert counts == sorted(counts, reverse=True)
    assert int(MIN_RUN_S / 0.005) in counts
    assert len(counts) < 30


def test_runs_with_a_large_overhead_have_more_units() -> None:
    planner = RunPlanner(units(200), slots=8)
    for run in handed_out(planner):
        planner.finished(run, RunReport(run.units, 0, 1, 0.01, overhead_s=0.4), 0.0)
    assert handed_out(planner)[0].units.bit_count() > 2 * 0.3 / 0.01  # and not an eighth


def test_units_that_a_run_had_no_time_for_come_next() -> None:
    planner = paced(0.01, 1000)
    (run,) = handed_out(planner)
    planner.finished(run, RunReport(range_bitmap(0, 12), 0, 12, 2.0), 0.0)
    (run,) = handed_out(planner)
    assert run.units & range_bitmap(0, 13) == range_bitmap(12, 13)


def test_each_attempt_has_its_own_delay_and_the_last_one_repeats() -> None:
    planner = RunPlanner(units(1), slots=1, attempts=5, delays_s=[1.0, 10.0])
    for began_at, next_at in ((0.0, 1.0), (1.0, 11.0), (11.0, 21.0)):
        (run,) = handed_out(planner, began_at)
        planner.finished(run, RunReport(0, 1, 1, 0.1), began_at)
        assert planner.wake_at == next_at


def test_a_unit_that_raised_waits_for_its_delay() -> None:
    planner = RunPlanner(units(1), slots=1, attempts=2, delays_s=[5.0])
    (run,) = handed_out(planner)
    planner.finished(run, RunReport(0, 1, 1, 0.1), 10.0)
    assert planner.wake_at == 15.0
    assert not planner.is_done
    assert handed_out(planner, 14.9) == []
    (run,) = handed_out(planner, 15.0)
    assert run.tries == {0: 1}
    finish(planner, run, 0.1)
    assert planner.is_done


def test_a_death_is_blamed_on_a_unit_only_if_no_other_can_have_run() -> None:
    planner = paced(0.01, 1000)
    (run,) = handed_out(planner)
    assert not run.careful
    planner.died(run, 0b11, "killed", 0.0)  # all of its units ran in company
    (again,) = handed_out(planner)
    assert again == Run(4, 0, run.units & ~0b11, {}, careful=True)
    planner.died(again, 0b1111, "killed", 0.0)  # two answers are stored, and the next unit ran
    (again,) = handed_out(planner)
    assert again == Run(5, 0, run.units & ~0b1111, {4: 1}, careful=True)


def test_many_slow_workers_do_not_share_one_page() -> None:
    runs = handed_out(RunPlanner(units(2 * PAGE), slots=2 * RUNS_PER_PAGE))
    assert Counter(run.page for run in runs) == {0: RUNS_PER_PAGE, 1: RUNS_PER_PAGE}


def test_a_million_units_take_little_work() -> None:
    with counted_calls() as calls:
        planner = RunPlanner(units(1000 * PAGE), slots=4)
        runs = 0
        while not planner.is_done:
            for run in handed_out(planner):
                finish(planner, run, 1e-5)
                runs += 1
    assert runs < 1100
    assert calls.count < 100_000


def test_another_plan_leaves_out_the_runs_under_way() -> None:
    planner = RunPlanner(units(4), slots=1)
    planner.runs_per_slot = 1
    (slow,) = handed_out(planner)
    assert slow.units == 0b0011
    planner.slots = 9
    planner.replan({0: 0b111110}, attempts=1, delays_s=[0.0])
    assert sum(run.units for run in handed_out(planner)) == 0b111100
    planner.finished(slow, RunReport(recorded=0, raised=0, executed=0, took_s=0.0), 0.0)
    assert [run.units for run in handed_out(planner)] == [0b10]  # the other is not wanted any more


def test_a_unit_that_dies_beside_one_that_fills_the_memory_is_not_blamed() -> None:
    planner, recorded, hungry = RunPlanner(units(2), slots=2), 0, 0b10
    while runs := handed_out(planner):
        is_full = any(run.units == hungry and not run.given_up for run in runs)
        for run in runs:
            if is_full:  # Ray kills the youngest workers first, until there is room
                planner.died(run, recorded, "out of memory", 0.0, is_shared=True)
            else:
                assert bool(run.given_up) == (run.units == hungry)
                recorded |= run.units
                planner.finished(run, RunReport(recorded, 0, 1, 1.0), 0.0)
    assert recorded == 0b11
    assert planner.is_done


@pytest.mark.parametrize("neighbour_s", [1.0, 2 * DRAIN_S])
def test_a_unit_runs_alone_soon_unless_a_neighbour_takes_long(neighbour_s: float) -> None:
    planner = RunPlanner(units(3), slots=1)
    planner.max_deaths = 1
    first, second = handed_out(planner)
    planner.died(first, 0, "out of memory", 0.0, is_shared=True)
    others = handed_out(planner, neighbour_s)
    assert len(others) == (neighbour_s > DRAIN_S)
    for run in (second, *others):
        finish(planner, run, 1.0)
    (alone,) = handed_out(planner, neighbour_s)
    assert (alone.units, alone.given_up) == (first.units, "")


def test_without_retries_the_first_death_fails_the_unit_that_ran() -> None:
    planner = RunPlanner(units(100), slots=1)
    planner.max_deaths = 1
    first, _ = handed_out(planner)
    planner.died(first, range_bitmap(0, 7), "a crash", 0.0)
    assert [run.units for run in handed_out(planner) if run.given_up] == [1 << 7]
