"""The planner learns the throughput, keeps the slots busy, and hands out the first units first."""

from collections import Counter
from random import Random
from typing import Any

import pytest

from raycons.features.jobs.maps.core.bitmaps import PAGE, range_bitmap, to_bytes
from raycons.features.jobs.maps.core.blame import (
    MAX_LOSSES,
    SUSPECT_LOSSES,
    DeathCause,
    WorkerDeath,
)
from raycons.features.jobs.maps.core.planner import (
    DRAIN_S,
    JITTER,
    MIN_RUN_S,
    RUN_S,
    RUNS_PER_PAGE,
    RUNS_PER_SLOT,
    Run,
    RunPlanner,
    RunReport,
)
from raycons.features.jobs.maps.core.runs import RunOptions, RunStatus
from raycons.features.jobs.maps.storage.selection import UnitSelection
from tests.work import counted_calls

KILLED, OUT_OF_MEMORY = WorkerDeath("killed"), WorkerDeath("out of memory", DeathCause.SHARED)


def planned(total: int, slots: int, random: Random | None = None, **options: Any) -> RunPlanner:
    """A planner for that many units."""
    chosen = RunOptions(**options)
    planner = RunPlanner(chosen, slots=slots, random=random)
    planner.replan(UnitSelection([(0, total)]).pages, chosen)
    return planner


def handed_out(planner: RunPlanner, now: float = 0.0) -> list[Run]:
    runs = []
    while run := planner.next_run(now):
        runs.append(run)
    return runs


def finish(planner: RunPlanner, run: Run, unit_s: float, now: float = 0.0) -> None:
    executed = run.units.bit_count()
    planner.finished(run, RunReport(run.units, 0, executed, executed * unit_s), now)


def paced(unit_s: float, total: int, slots: int = 1) -> RunPlanner:
    """A planner that knows the throughput, and has one run less than it may have."""
    planner = planned(total, slots=slots)
    first, *_ = handed_out(planner)
    planner.finished(first, RunReport(0, 0, 1, unit_s), 0.0)
    first, *_ = handed_out(planner)
    planner.finished(first, RunReport(0, 0, 0, 0.0), 0.0)
    return planner


def test_each_slot_has_a_run_and_another_that_waits_if_the_units_are_quick() -> None:
    planner = planned(100, slots=4)
    runs = handed_out(planner)
    assert (len(runs), planner.missing_slots) == (4, 4)
    assert runs[0].units == range_bitmap(0, 100 // (4 * RUNS_PER_SLOT))
    finish(planner, runs.pop(), 0.1)
    assert (len(runs + handed_out(planner)), planner.missing_slots) == (4 * RUNS_PER_SLOT, 0)


def test_a_run_takes_a_second() -> None:
    (run,) = handed_out(paced(0.02, 10 * PAGE))
    assert run.units == range_bitmap(0, int(RUN_S / 0.02))


def test_the_last_runs_are_shorter_but_worth_their_start() -> None:
    planner, counts = planned(1000, slots=2), []
    runs = handed_out(planner)
    while runs:
        finish(planner, runs.pop(0), 0.005)
        runs += handed_out(planner)
        counts.append(runs[-1].units.bit_count() if runs else 0)
    assert counts == sorted(counts, reverse=True)
    assert int(MIN_RUN_S / 0.005) in counts
    assert len(counts) < 30


def test_runs_with_a_large_overhead_have_more_units() -> None:
    planner = planned(200, slots=8)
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
    planner = planned(1, slots=1, attempts=5, delays_s=(1.0, 10.0))
    for began_at, next_at in ((0.0, 1.0), (1.0, 11.0), (11.0, 21.0)):
        (run,) = handed_out(planner, began_at)
        planner.finished(run, RunReport(0, 1, 1, 0.1), began_at)
        assert planner.wake_at == next_at


def test_a_unit_that_raised_waits_for_its_delay() -> None:
    planner = planned(1, slots=1, attempts=2, delays_s=(5.0,))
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
    planner.died(run, 0b11, KILLED, 0.0)  # all of its units ran in company
    (again,) = handed_out(planner)
    assert again == Run(run.number + 1, 0, run.units & ~0b11, {}, careful=True)
    planner.died(again, 0b1111, KILLED, 0.0)  # two answers are stored, and the next unit ran
    (again,) = handed_out(planner)
    assert again == Run(run.number + 2, 0, run.units & ~0b1111, {4: 1}, careful=True)


def test_many_slow_workers_do_not_share_one_page() -> None:
    runs = handed_out(planned(2 * PAGE, slots=2 * RUNS_PER_PAGE))
    assert Counter(run.page for run in runs) == {0: RUNS_PER_PAGE, 1: RUNS_PER_PAGE}


def test_a_million_units_take_little_work() -> None:
    with counted_calls() as calls:
        planner = planned(1000 * PAGE, slots=4)
        runs = 0
        while not planner.is_done:
            for run in handed_out(planner):
                finish(planner, run, 1e-5)
                runs += 1
    assert runs < 1100
    assert calls.count < 120_000


def test_another_plan_leaves_out_the_runs_under_way() -> None:
    planner = planned(4, slots=1)
    (slow,) = handed_out(planner)
    assert slow.units == 0b0011
    planner.slots = 9
    planner.replan({0: 0b111110}, RunOptions())
    assert sum(run.units for run in handed_out(planner)) == 0b111100
    planner.finished(slow, RunReport(recorded=0, raised=0, executed=0, took_s=0.0), 0.0)
    assert [run.units for run in handed_out(planner)] == [0b10]  # the other is not wanted any more


def test_a_unit_that_dies_beside_one_that_fills_the_memory_is_not_blamed() -> None:
    planner, recorded, hungry = planned(2, slots=2), 0, 0b10
    while runs := handed_out(planner):
        is_full = any(run.units == hungry and not run.given_up for run in runs)
        for run in runs:
            if is_full:  # Ray kills the youngest workers first, until there is room
                planner.died(run, recorded, OUT_OF_MEMORY, 0.0)
            else:
                assert bool(run.given_up) == (run.units == hungry)
                recorded |= run.units
                planner.finished(run, RunReport(recorded, 0, 1, 1.0), 0.0)
    assert recorded == 0b11
    assert planner.is_done


@pytest.mark.parametrize("neighbour_s", [1.0, 2 * DRAIN_S])
def test_a_unit_runs_alone_soon_unless_a_neighbour_takes_long(neighbour_s: float) -> None:
    planner = planned(3, slots=2, max_deaths=1)
    first, second = handed_out(planner)
    planner.died(first, 0, OUT_OF_MEMORY, 0.0)
    others = handed_out(planner, neighbour_s)
    assert len(others) == (neighbour_s > DRAIN_S)
    for run in (second, *others):
        finish(planner, run, 1.0)
    (alone,) = handed_out(planner, neighbour_s)
    assert (alone.units, alone.given_up) == (first.units, "")


def test_without_retries_the_first_death_fails_the_unit_that_ran() -> None:
    planner = planned(100, slots=1, max_deaths=1)
    (first,) = handed_out(planner)
    planner.died(first, range_bitmap(0, 7), KILLED, 0.0)
    assert [run.units for run in handed_out(planner) if run.given_up] == [1 << 7]


def test_a_unit_that_is_due_again_goes_before_new_ones() -> None:
    planner = planned(12, slots=2)
    runs = handed_out(planner)
    for run in runs:  # each is still in its first unit
        rest = to_bytes(run.units & (run.units - 1))
        planner.progressed(run, RunStatus(0, given_back=rest, unit_s=2.0), 2.0)
    assert handed_out(planner, 2.0) == []
    planner.died(runs[1], 0, KILLED, 9.0)
    assert [run.units for run in handed_out(planner, 9.0)] == [runs[1].units & -runs[1].units]


def test_delays_have_jitter_and_are_never_shorter() -> None:
    planner = planned(200, slots=1, random=Random(1), attempts=2, delays_s=(8.0,))
    (run,) = handed_out(planner)
    planner.finished(run, RunReport(0, run.units, 100, 0.1), 0.0)
    times = {at for at, *_ in planner._delayed}
    assert len(times) > 4
    assert 8.0 <= min(times) < max(times) <= 8.0 * (1 + JITTER)


def test_a_postponed_unit_waits_as_long_as_it_asked_and_loses_no_attempt() -> None:
    planner = planned(1, slots=1, delays_s=(1.0,))
    (run,) = handed_out(planner)
    planner.progressed(run, RunStatus(0, postponed={0: 30.0}), 0.0)
    planner.finished(run, RunReport(0, 1, 1, 0.1), 0.0)
    assert handed_out(planner, 29.0) == []
    assert [run.tries for run in handed_out(planner, 30.0)] == [{}]


def test_the_loss_of_a_host_costs_no_attempt() -> None:
    planner = planned(1, slots=1, max_deaths=1)
    for _ in range(5):
        (run,) = handed_out(planner)
        assert (run.tries, run.given_up) == ({}, "")
        planner.died(run, 0, WorkerDeath("preempted", DeathCause.LOST), 0.0)


@pytest.mark.parametrize(("saved", "losses"), [(0, SUSPECT_LOSSES - 1), (0b1111, MAX_LOSSES)])
def test_units_run_side_by_side_after_a_preemption(saved: int, losses: int) -> None:
    planner = planned(4, slots=1, concurrency=4)
    for _ in range(losses + 1):
        runs = handed_out(planner)
        assert sum(run.units for run in runs) == 0b1111
        assert not any(map(planner.has_suspects, runs))
        for run in runs:
            planner.died(run, 0, WorkerDeath("preempted", DeathCause.LOST, saved), 0.0)
    assert any(map(planner.has_suspects, handed_out(planner))) == (not saved)


def test_runs_consist_of_whole_lists() -> None:
    planner = planned(100, slots=8, batch_size=32)
    assert [run.units.bit_count() for run in handed_out(planner)] == [32, 32, 32, 4]


def test_a_worker_with_concurrency_gets_another_run_when_all_units_have_begun() -> None:
    planner = planned(PAGE, slots=1, concurrency=100)
    first, _ = handed_out(planner)
    planner.progressed(first, RunStatus(0, has_waiting=False), 0.1)
    assert len(handed_out(planner)) == 1


def test_slow_units_of_one_page_fill_many_workers() -> None:
    planner, runs = planned(100, slots=100), 0
    while some := handed_out(planner):
        runs += len(some)
        for run in some:
            planner.progressed(run, RunStatus(0), 0.5)
    assert runs == 100


def test_a_failure_is_retried_although_another_unit_of_its_run_hangs() -> None:
    planner = planned(8, slots=2, parallel=2)
    slow, other = handed_out(planner)
    planner.progressed(slow, RunStatus(0, recorded=to_bytes(0b01)), 0.5)
    finish(planner, other, 0.1)
    planner.replan({0: 0b11}, RunOptions())
    assert [run.units for run in handed_out(planner)] == [0b01]


def test_a_new_checkpoint_ends_a_row_of_losses() -> None:
    planner = planned(1, slots=1)
    for count in range(1, 30):
        (run,) = handed_out(planner)
        assert not run.given_up
        planner.died(run, 0, WorkerDeath("preempted", DeathCause.LOST, int(count % 5 == 0)), 0.0)


@pytest.mark.parametrize("is_stuck", [False, True])
def test_the_workers_that_bad_rows_cost_do_not_use_up_the_tries_of_a_shard(is_stuck: bool) -> None:
    planner = planned(1, slots=1, attempts=2, has_rows=True)
    for _ in range(5):
        (run,) = handed_out(planner)
        planner.died(run, 0, WorkerDeath("silent at its start", DeathCause.OVERDUE), 0.0)
        (run,) = handed_out(planner)
        assert not run.given_up
        if is_stuck:
            planner.progressed(run, RunStatus(0, postponed={0: 0.0}, is_stuck=True), 0.0)
            planner.finished(run, RunReport(0, 0, 0, 0.0), 0.0)
        else:
            planner.died(run, 0, WorkerDeath("a bad row", saved=1), 0.0)
    for _ in range(2):
        (run,) = handed_out(planner)
        planner.died(run, 0, WorkerDeath("silent at its start", DeathCause.OVERDUE), 0.0)
    assert handed_out(planner)[0].given_up
