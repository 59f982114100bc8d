"""In the model, workers with several open shards stay busy, and still blame no good row."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import pytest

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.map_batches.core.attempt import ShardAttempt
from raycons.features.jobs.map_batches.core.call_queue import CallQueue
from raycons.features.jobs.map_batches.core.slots import CallSlots, OpenShard
from raycons.features.jobs.maps.core.bitmaps import to_bytes
from raycons.features.jobs.maps.core.blame import DeathCause, WorkerDeath
from raycons.features.jobs.maps.core.runs import RunStatus
from raycons.features.jobs.maps.core.stealing import StealingPlanner
from raycons.selftest.mutants.patch import Patch
from tests.features.jobs.map_batches.model_runs import OPTIONS, OverlapModel
from tests.features.jobs.map_batches.model_world import Function, Row

BUCKET = dict.fromkeys(["open", "walk", "read", "stage", "publish"], 0.03)


def job(files: int = 10, size: int = 4, **settings: Any) -> OverlapModel:
    """Each file is one shard."""
    disk = {f"/{number:02}": File(f"/{number:02}", size, "1") for number in range(files)}
    return OverlapModel(disk, **{"batch_size": 1, "part_s": 10.0, "step_s": BUCKET} | settings)


def row(file: int, number: int) -> frozenset[Row]:
    return frozenset({(f"/{file:02}", number)})


# --- busy slots -----------------------------------------------------------------------------------


@pytest.mark.parametrize("concurrency", [1, 10])
def test_the_slots_stay_full_between_shards(concurrency: int) -> None:
    model = job(concurrency=concurrency)
    assert model.finish() < 40 / concurrency + 0.9 and model.most_calls == concurrency


def test_a_slow_call_takes_only_its_own_slot() -> None:
    assert job(concurrency=3, call_s=lambda it: 20 if it in row(0, 3) else 1).finish() < 22


def test_small_files_are_read_side_by_side() -> None:
    assert job(40, 1, call_s=lambda _: 0.0).finish() < 1.5  # one takes 0.25 s


def test_an_idle_worker_gets_the_shards_that_wait_behind_a_slow_one() -> None:
    model = job(8, 1, parallel=2, call_s=lambda it: 30 if it[0] < "/02" else 1)
    assert model.finish() < 40 and len(model.called) == 8


def test_a_cluster_that_grows_from_one_worker_gets_work_for_500() -> None:
    planner = StealingPlanner(OPTIONS, slots=1, random=Random(0))
    planner.replan({0: (1 << 635) - 1}, OPTIONS)
    first = planner.next_run(0.0)
    while planner.missing_slots and planner.slots < 500:
        planner.slots = min(planner.slots + planner.missing_slots, 500)
    assert first is not None and (planner.slots, planner.run_limit) == (500, 1)
    planner.progressed(first, RunStatus(0, given_back=to_bytes(first.units - 1)), 0.0)
    assert len([*iter(lambda: planner.next_run(0.0), None)]) == 499


# --- results --------------------------------------------------------------------------------------


def test_calls_wait_while_older_shards_hold_too_many_results() -> None:
    model = job(part_bytes=6, step_s={"publish": 100.0})
    model.finish(until=lambda: model.services.now > 50)
    assert len(model.called) == 8


def test_no_shard_computes_while_another_cannot_write() -> None:
    model = job(2, 8)
    model.finish(until=lambda: len(model.called) == 7)
    model.services.fail("output", 60.0)
    model.finish(until=lambda: model.services.now > 50)
    assert len(model.called) <= 9
    model.finish()
    assert len(model.called) == 16


def test_a_hang_costs_the_other_open_shards_no_result() -> None:
    hangs = row(0, 3)
    slow = partial(job, 3, 8, concurrency=2, call_s=lambda it: 8.5 if it in hangs else 1)
    (model := slow(function=Function("a", hangs=hangs))).finish()
    assert max(Counter(model.called).values()) == 1


# --- blame ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["crashes", "holds_gil"])
def test_a_death_is_not_blamed_on_the_slow_row_of_another_shard(kind: str) -> None:
    bad: dict[str, Any] = {kind: row(1, 0)}
    slow = partial(job, concurrency=3, call_s=lambda it: 9 if it in row(0, 3) else 1)
    (model := slow(function=Function("a", **bad))).finish()
    assert model.deaths <= 6


def test_each_shard_that_was_open_at_a_crash_runs_by_itself() -> None:
    planner = StealingPlanner(OPTIONS, slots=1, random=Random(0))
    planner.replan({0: 0b1111}, OPTIONS)
    run = planner.next_run(0.0)
    assert run and run.units == 0b1111
    planner.died(run, 0, WorkerDeath("it crashed", DeathCause.CRASH), 0.0)
    run = planner.next_run(60.0)
    assert run and run.units == 0b1


def test_a_crash_leaves_the_unopened_shards_at_full_speed() -> None:
    model = job(40, concurrency=16)
    model.finish(until=lambda: bool(model.in_calls))
    model.kill(model.processes[0], DeathCause.CRASH)
    assert model.finish() < 25


def test_bad_rows_at_the_end_of_their_shards_cost_no_time() -> None:
    bad = frozenset().union(*(row(file, 3) for file in range(6)))
    model = job(concurrency=8, function=Function("a", bad))
    assert model.finish() < 6 and len(model.called) == 40


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_last_attempt_waits_if_another_shard_broke_the_worker(seed: int) -> None:
    function = Function("a", poisons=row(2, 1) | row(3, 0) | row(3, 3) | row(5, 2))
    job(6, function=function, attempts=2, seed=seed, parallel=1 + seed % 2).finish()


def run_story(seed: int) -> None:
    """Bad rows of several kinds, an outage and a preemption; raises AssertionError."""
    random = Random(seed)
    kinds = random.sample(["raises", "crashes", "hangs", "holds_gil", "gives_up"], 3)
    bad: dict[str, Any] = {it: row(random.randrange(8), random.randrange(4)) for it in kinds}
    trouble = random.choice(["api", "input", "output", "poison", "none"])
    if trouble in ("api", "poison"):  # a shard that runs by itself has too few rows for a streak
        bad = (
            {"poisons": row(random.randrange(1, 4), random.randrange(4))}
            if trouble == "poison"
            else {}
        )
    model = job(
        function=Function("a", **bad),
        seed=seed,
        parallel=random.choice([1, 2]),
        concurrency=random.choice([1, 3, 6]),
        batch_size=random.choice([1, 2]),
        attempts=random.choice([0, 2]),
        call_s=lambda _: random.uniform(0.5, 1.5),
    )
    if trouble == "poison" and model.batch_size == 1 and model.concurrency > 1:
        model.attempts = 0  # a worker could break during the last attempt of a good row
    calls = random.randrange(4, 14)
    model.finish(until=lambda: len(model.called) >= calls)
    model.services.fail(trouble, 30.0)
    if trouble == "none" and model.processes:
        model.kill(random.choice(model.processes), DeathCause.LOST)
    model.finish()
    assert model.most_calls <= model.concurrency


@pytest.mark.slow
def test_stories_by_chance() -> None:
    for seed in range(30):
        run_story(seed)


@pytest.mark.long
def test_many_stories_by_chance() -> None:
    for seed in range(30, 1000):
        run_story(seed)


# --- planted bugs ---------------------------------------------------------------------------------

_full = partial(test_the_slots_stay_full_between_shards, 10)
_bad_rows = test_bad_rows_at_the_end_of_their_shards_cost_no_time

BUGS: dict[str, tuple[Any, str, str, Callable[[], None]]] = {
    "each shard has its own slots": (CallSlots._may_call, " and self._has_free_slot()", "", _full),
    "a free slot wakes no shard": (CallSlots._wake_next, "first.wake()", "pass", _full),
    "a shard that was read ahead stays": (
        OpenShard.take_slot,
        "raise Recalled",
        "pass",
        test_an_idle_worker_gets_the_shards_that_wait_behind_a_slow_one,
    ),
    "memory is bounded for each shard": (
        CallSlots._may_call,
        "has_memory and ",
        "",
        test_calls_wait_while_older_shards_hold_too_many_results,
    ),
    "a failed write stops only its shard": (
        CallSlots._may_call,
        " or self._streak.write_error",
        "",
        test_no_shard_computes_while_another_cannot_write,
    ),
    "a hang drops the results of other shards": (
        ShardAttempt._await_calls,
        "self._write_part()",
        "ended and self._write_part()",
        test_a_hang_costs_the_other_open_shards_no_result,
    ),
    "suspects share a run": (
        StealingPlanner._split_off_run,
        "history.all_suspects | bitmap_of(history.last_deaths)",
        "0",
        test_each_shard_that_was_open_at_a_crash_runs_by_itself,
    ),
    "all shards of a run are suspects": (
        StealingPlanner.died,
        "+ UNREPORTED",
        "+ PAGE",
        test_a_crash_leaves_the_unopened_shards_at_full_speed,
    ),
    "a held failure ends the run": (
        ShardAttempt._compute,
        "self._await_other_shards()",
        "pass",
        _bad_rows,
    ),
    "a shard takes the failures of others": (CallQueue.settle, ", self._unit)", ")", _bad_rows),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_the_model_finds_a_planted_bug(name: str) -> None:
    function, old, new, test = BUGS[name]
    with Patch() as patch:
        patch.edit(function, old, new)
        with pytest.raises((AssertionError, KeyError)):
            test()
