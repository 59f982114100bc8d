"""Whatever is killed, and at which step: each unit has one answer, and few run again."""

from __future__ import annotations

import random

import pytest

from raycons.batches.core.bitmaps import PAGE
from raycons.batches.core.planner import MIN_DEATHS, RUN_S
from tests.batches.model import UNIT_S, Batch, World
from tests.batches.processes import check_seed

# The units around the end of a page; the others are done.
BATCH = Batch(total=PAGE + 12, done=PAGE - 12)
STEPS = 60  # more than the batch has without faults
RUN_UNITS = int(2 * RUN_S / UNIT_S) + 1  # the most in one run


def world_after(steps: int, batch: Batch = BATCH, *, seed: int = 0) -> World:
    world = World(batch, seed)
    for _ in range(steps):
        if world.coordinators[0].planner.is_done:
            break
        world.step()
    return world


def test_each_unit_runs_once() -> None:
    world = world_after(STEPS)
    assert world.coordinators[0].planner.is_done
    world.finish()
    assert set(world.executions.values()) == {1}
    assert len(world.executions) == BATCH.total - BATCH.done


@pytest.mark.parametrize("sent", [False, True])
def test_a_worker_dies_at_any_step(sent: bool) -> None:
    for steps in range(STEPS):
        world = world_after(steps, seed=steps)
        for worker in world.coordinators[0].workers[:1]:
            world.kill(worker, sent=sent)
            world.deliver()  # before anything else happens
        world.finish()
        assert max(world.executions.values()) <= 2
        assert sum(world.executions.values()) - len(world.executions) <= RUN_UNITS


def test_the_last_write_of_a_dead_worker_arrives_late() -> None:
    for steps in range(STEPS):
        for later in (1, 4):
            world = world_after(steps, seed=steps)
            for worker in world.coordinators[0].workers[:1]:
                world.kill(worker, sent=True)
            for _ in range(later):
                if not world.coordinators[0].planner.is_done:
                    world.step()
            world.deliver()
            world.finish()


@pytest.mark.parametrize("orphans", [False, True])
def test_the_coordinator_dies_at_any_step(orphans: bool) -> None:
    for steps in range(STEPS):
        world = world_after(steps, seed=steps)
        world.replace(world.coordinators[0], orphans=orphans)
        world.finish()
        assert orphans or not world.repeated
        assert max(world.executions.values()) <= 2


def test_two_coordinators_at_once() -> None:
    for seed in range(50):
        World(BATCH, seed, coordinators=2).finish()


def test_anything_dies_again_and_again() -> None:
    batch = BATCH._replace(attempts=2, raising={PAGE - 3, PAGE + 5}, deadly={PAGE + 1})
    for seed in range(100):
        world = World(batch, seed, slots=3, coordinators=1 + seed % 2)
        killed = 0
        for _ in range(10):
            for _ in range(world.draw.randrange(12)):
                if not all(each.planner.is_done for each in world.coordinators):
                    world.step()
            coordinator = world.draw.choice(world.coordinators)
            if world.draw.random() < 0.2:
                world.replace(coordinator, orphans=world.draw.random() < 0.5)
            elif coordinator.workers and killed < MIN_DEATHS - 1:  # more would look like a fault
                killed += 1
                world.kill(world.draw.choice(coordinator.workers), sent=world.draw.random() < 0.5)
            if world.draw.random() < 0.3:
                world.deliver()
        world.finish()


def test_a_unit_that_raises_has_all_its_attempts() -> None:
    world = World(BATCH._replace(attempts=3, raising={PAGE - 12, PAGE, PAGE + 11}))
    world.finish()
    assert {unit for unit, count in world.executions.items() if count == 3} == {
        PAGE - 12,
        PAGE,
        PAGE + 11,
    }
    assert sum(world.executions.values()) == 24 + 3 * 2


@pytest.mark.parametrize("attempts", [1, 3, 5])
def test_a_unit_that_kills_its_workers_is_given_up_alone(attempts: int) -> None:
    deadly = {PAGE - 12, PAGE + 3, PAGE + 4}
    for seed in range(30):
        world = World(BATCH._replace(attempts=attempts, deadly=deadly), seed)
        world.finish()
        assert sorted(world.given_up) == sorted(deadly)
        deaths = max(attempts, MIN_DEATHS)
        for unit, count in world.executions.items():
            # The first death may have been in company, when nothing shows which unit ran.
            assert count in ((deaths, deaths + 1) if unit in deadly else (1, 2, 3)), unit


@pytest.mark.parametrize("seed", range(8))
def test_programs_change_a_batch_while_processes_die(seed: int) -> None:
    check_seed(seed)


@pytest.mark.long
def test_many_stories() -> None:
    first = random.SystemRandom().randrange(1 << 40)
    for seed in range(first, first + 300):
        check_seed(seed)
