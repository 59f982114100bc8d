"""Whatever is killed, and at which step: each unit has one answer, and few run again."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.blame import MAX_LOSSES, MIN_DEATHS, AttemptHistory
from raycons.features.jobs.maps.core.execution import RunExecution
from raycons.features.jobs.maps.core.live_runs import LiveRuns
from raycons.features.jobs.maps.core.planner import MAX_RUN_S, RunPlanner
from raycons.features.jobs.maps.storage import checkpoint_records
from raycons.selftest.mutants.patch import Patch
from tests.features.jobs.maps.model import EPOCHS, UNIT_S, Batch, World
from tests.features.jobs.maps.processes import check_seed

# The units around the end of a page; the others are done.
BATCH = Batch(total=PAGE + 12, done=PAGE - 12)
LISTS = BATCH._replace(batch_size=5)
CONCURRENT = BATCH._replace(concurrency=4)
SHAPES = {
    "plain": BATCH,
    "lists": LISTS,
    "concurrent": CONCURRENT,
    "concurrent lists": BATCH._replace(batch_size=3, concurrency=2),
}
EVENTFUL = {
    **SHAPES,
    "halved": LISTS._replace(attempts=2, raising={PAGE - 3}),
    "time limit": CONCURRENT._replace(at_most_s=3.0, attempts=2, hanging={PAGE - 9}),
    "checkpoints": BATCH._replace(training={PAGE - 11, PAGE + 2}),
}
each_shape = pytest.mark.parametrize("batch", SHAPES.values(), ids=SHAPES)
each_batch = pytest.mark.parametrize("batch", EVENTFUL.values(), ids=EVENTFUL)


def at_every_step(batch: Batch, event: Callable[[World], None]) -> list[World]:
    """One world for each step of a batch, in which the event happens then; all have ended."""
    worlds: list[World] = []
    while True:
        world = World(batch, seed=len(worlds))
        for _ in worlds:
            world.step()
        if world.is_done:
            return worlds
        event(world)
        world.finish()
        worlds.append(world)


def ended(batch: Batch, seeds: int = 6) -> list[World]:
    worlds = [World(batch, seed) for seed in range(seeds)]
    for world in worlds:
        world.finish()
    return worlds


def assert_no_innocent_has_lost_an_attempt(world: World) -> None:
    assert {unit for unit, attempt in world.attempts.items() if attempt > 1} <= world.batch.bad


@pytest.mark.slow
@each_shape
def test_each_unit_runs_once(batch: Batch) -> None:
    for world in ended(batch, seeds=30):
        assert world.executions == dict.fromkeys(range(batch.done, batch.total), 1)


@pytest.mark.slow
@each_batch
def test_a_worker_dies_at_any_step(batch: Batch) -> None:
    def kill(world: World) -> None:
        for worker in world.busy[:1]:
            world.kill(worker, sent=world.draw.random() < 0.5)
        for _ in range(world.draw.choice([0, 1, 4])):  # before its last write arrives
            world.step()
        world.deliver()

    for world in at_every_step(batch, kill):
        assert batch.bad or max(world.executions.values()) <= 2
        assert all(epochs <= EPOCHS for epochs in world.epochs.values())
        if batch == BATCH:
            assert world.executions.total() - len(world.executions) <= MAX_RUN_S / UNIT_S + 1


@pytest.mark.slow
@each_batch
@pytest.mark.parametrize("orphans", [pytest.param(False, marks=pytest.mark.long), True])
def test_the_coordinator_dies_at_any_step(batch: Batch, orphans: bool) -> None:
    def kill(world: World) -> None:
        world.replace(world.coordinators[0], orphans=orphans)

    for world in at_every_step(batch, kill):
        assert orphans or not world.repeated
        assert batch.bad or max(world.executions.values()) <= 2
        assert_no_innocent_has_lost_an_attempt(world)


@pytest.mark.slow
def test_attempts_outlast_the_coordinator() -> None:
    batch = BATCH._replace(attempts=4, raising={PAGE - 12})
    for world in at_every_step(batch, lambda it: it.replace(it.coordinators[0], orphans=False)):
        assert world.executions[PAGE - 12] in (4, 5)  # the one under way may not count


@pytest.mark.slow
@each_shape
def test_two_coordinators_at_once(batch: Batch) -> None:
    for seed in range(20):
        World(batch, seed, coordinators=2).finish()


@pytest.mark.slow
@each_shape
def test_anything_dies_again_and_again(batch: Batch) -> None:
    batch = batch._replace(attempts=2, raising={PAGE - 3, PAGE + 5}, deadly={PAGE + 1})
    for seed in range(20):
        world = World(batch, seed, slots=3, coordinators=1 + seed % 2)
        killed = 0
        for _ in range(10):
            for _ in range(world.draw.randrange(24)):
                world.step()
            if world.draw.random() < 0.2:
                coordinator = world.draw.choice(world.coordinators)
                world.replace(coordinator, orphans=world.draw.random() < 0.5)
            elif world.busy and killed < MIN_DEATHS - 1:  # more would look like a fault
                killed += 1
                world.kill(world.draw.choice(world.busy), sent=world.draw.random() < 0.5)
            if world.draw.random() < 0.3:
                world.deliver()
        world.finish()


@each_shape
def test_a_unit_that_raises_has_all_its_attempts_alone(batch: Batch) -> None:
    raising = {PAGE - 12, PAGE, PAGE + 11}
    for world in ended(batch._replace(attempts=3, raising=raising)):
        assert [world.alone[unit] for unit in raising] == [3, 3, 3]
        assert_no_innocent_has_lost_an_attempt(world)


@pytest.mark.slow
@each_shape
@pytest.mark.parametrize("attempts", [1, 5])
def test_a_unit_that_kills_its_workers_is_given_up_alone(batch: Batch, attempts: int) -> None:
    deadly = {PAGE - 12, PAGE + 3, PAGE + 4}
    for world in ended(batch._replace(attempts=attempts, deadly=deadly)):
        assert sorted(world.given_up) == sorted(deadly)
        assert_no_innocent_has_lost_an_attempt(world)
        deaths = max(attempts, MIN_DEATHS)
        # The first deaths may have been in company, when nothing shows which unit ran.
        in_company = 1 if batch == BATCH else 8
        assert all(0 <= world.executions[unit] - deaths <= in_company for unit in deadly)


@pytest.mark.slow
@each_shape
def test_a_unit_that_kills_its_host_and_the_coordinator_is_given_up(batch: Batch) -> None:
    for world in ended(batch._replace(fatal={PAGE - 5})):
        assert world.executions[PAGE - 5] <= MAX_LOSSES + 4
        assert set(world.attempts.values()) == {1}


@pytest.mark.slow
@each_shape
@pytest.mark.parametrize("kind", ["hanging", "blocking"])
def test_an_overdue_unit_costs_its_neighbours_no_attempt(batch: Batch, kind: str) -> None:
    overdue: Any = {kind: {PAGE - 10, PAGE + 6}}
    for world in ended(batch._replace(at_most_s=3.0, attempts=2, **overdue)):
        assert_no_innocent_has_lost_an_attempt(world)
        assert [world.attempts[unit] for unit in overdue[kind]] == [2, 2]


@pytest.mark.slow
@each_shape
def test_a_unit_that_never_returns_holds_back_only_its_call(batch: Batch) -> None:
    for seed in range(10):
        world = World(batch._replace(hanging={PAGE - 10}), seed)
        for _ in range(300):
            world.step()
        assert batch.total - batch.done - len(world.shelf.results) <= (batch.batch_size or 1)


@pytest.mark.parametrize("batch", [BATCH, CONCURRENT])
def test_a_death_after_a_new_checkpoint_does_not_count(batch: Batch) -> None:
    both = {PAGE - 7, PAGE + 7}
    for world in ended(batch._replace(training=both, fragile=both, circling={PAGE + 7})):
        assert world.epochs[PAGE - 7] == EPOCHS
        assert world.given_up == [PAGE + 7]


# Each with the function, its edit, and a test that has to fail then.
PLANTED_BUGS: dict[str, tuple[Any, str, str, Callable[[], None]]] = {
    "a list that raises is not halved": (
        RunExecution.raised,
        "self._halves += halves(call.offsets)",
        "self._raised += call.offsets",
        lambda: test_a_unit_that_raises_has_all_its_attempts_alone(LISTS),
    ),
    "a death in company is blamed on the first unit": (
        RunPlanner.suspect_of,
        "(run.careful or units.bit_count() == 1)",
        "True",
        lambda: test_a_unit_that_kills_its_workers_is_given_up_alone(CONCURRENT, 1),
    ),
    "answers that arrive during a store are dropped": (
        RunExecution.stored,
        "self._stored_at = now",
        "self._stored_at = now; self._results = {}",
        lambda: test_each_unit_runs_once(CONCURRENT),
    ),
    "a time limit is blamed on all units of a list": (
        RunExecution.abandon,
        "self._overdue += call.offsets",
        "self._raised += call.offsets",
        lambda: test_an_overdue_unit_costs_its_neighbours_no_attempt(LISTS, "hanging"),
    ),
    "nobody times a worker from outside": (
        LiveRuns.take_status,
        "now + silence_s if is_timed else None",
        "None",
        lambda: test_an_overdue_unit_costs_its_neighbours_no_attempt(BATCH, "blocking"),
    ),
    "units wait behind a slow one": (
        RunExecution.give_back_if_late,
        "self.give_back(now)",
        "pass",
        lambda: test_a_unit_that_never_returns_holds_back_only_its_call(BATCH),
    ),
    "runs are not stored beforehand": (
        RunPlanner.plan_of,
        "if run.page == page",
        "if False",
        lambda: test_a_unit_that_kills_its_host_and_the_coordinator_is_given_up(BATCH),
    ),
    "a late save replaces a later one": (
        checkpoint_records.after_save,
        "from_bytes(before.saved_by) > run_number",
        "False",
        lambda: test_the_coordinator_dies_at_any_step(EVENTFUL["checkpoints"], orphans=True),
    ),
    "a death counts although the unit has saved": (
        AttemptHistory.blame,
        "death.saved >> offset & 1",
        "False",
        lambda: test_a_death_after_a_new_checkpoint_does_not_count(BATCH),
    ),
    "the same checkpoint again counts as new": (
        checkpoint_records.after_save,
        "before.changed_by",
        "number",
        lambda: test_a_death_after_a_new_checkpoint_does_not_count(BATCH),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED_BUGS)
def test_the_model_finds_a_planted_bug(bug: str) -> None:
    function, old, new, test = PLANTED_BUGS[bug]
    with Patch() as patch:
        patch.edit(function, old, new)
        with pytest.raises(AssertionError):
            test()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_programs_change_a_batch_while_processes_die(seed: int) -> None:
    check_seed(seed)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_many_stories() -> None:
    first = random.SystemRandom().randrange(1 << 40)
    for seed in range(first, first + 300):
        check_seed(seed)
