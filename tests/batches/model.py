"""A small world for batches: the shipped planner and workers, a store, and a virtual clock.

Each step is one that a process takes between two moments at which it can be killed: it runs a unit,
or sends one transaction to the store. The store checks every answer that it accepts.
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict
from collections.abc import Collection
from typing import NamedTuple

from raycons.batches.core.bitmaps import PAGE, bitmap_ranges
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.execution import ExecuteUnit, RunExecution, StoreResults, UnitResult
from raycons.batches.core.planner import Run, RunPlanner, RunReport
from raycons.batches.storage.selection import UnitSelection

UNIT_S = 0.3


class Batch(NamedTuple):
    """What runs."""

    total: int
    attempts: int = 1
    raising: Collection[int] = ()  # units that always raise
    deadly: Collection[int] = ()  # units that always kill their workers
    done: int = 0  # so many units have answers when the model begins


class ModelStore:
    """The store, with the records and the coverage of each page."""

    def __init__(self, batch: Batch) -> None:
        self.answers: dict[int, UnitResult] = {}
        self.records: list[tuple[int, int]] = []  # the first unit and the one after the last
        self.pages: defaultdict[int, tuple[int, DoneBitmap]] = defaultdict(
            lambda: (0, DoneBitmap())
        )
        for first in range(0, batch.done, PAGE):
            end = min(batch.done, first + PAGE)
            self.pages[first // PAGE] = 1, DoneBitmap((1 << end - first) - 1)
            self.answers.update(dict.fromkeys(range(first, end), UnitResult(b"")))
            self.records.append((first, end))

    def store(self, page: int, version: int, change: StoreResults) -> bool:
        """Carry out the worker's transaction; returns whether its condition held."""
        if self.pages[page][0] != version:
            return False
        for first, answers in change.records:
            for unit, answer in enumerate(answers, first):
                assert unit not in self.answers, f"unit {unit} has two answers"
                self.answers[unit] = answer
            self.records.append((first, first + len(answers)))
        self.pages[page] = version + 1, change.coverage
        return True

    def recorded(self) -> dict[int, int]:
        """The units with answers, by page."""
        return {page: coverage.recorded for page, (_, coverage) in self.pages.items()}


class Worker:
    """A process that carries out one run."""

    def __init__(self, world: World, run: Run) -> None:
        self.world = world
        self.run = run
        self.version, coverage = world.shelf.pages[run.page]
        attempts = world.batch.attempts
        self.execution = RunExecution(run, coverage, attempts=attempts, now=world.now)
        self.next = self.execution.next_step(world.now)

    def step(self) -> RunReport | None:
        """Take the next step. Returns the report at the end of the run; raises Died."""
        world, shelf, step = self.world, self.world.shelf, self.next
        match step:
            case RunReport():
                return step
            case ExecuteUnit(unit) if self.run.given_up:
                world.given_up.append(unit)
                self.execution.answered(
                    UnitResult(b"it killed its workers", failed=True), world.now
                )
            case ExecuteUnit(unit):
                world.executed(unit)
                if unit in world.batch.deadly:
                    raise WorkerDied
                failed = unit in world.batch.raising
                self.execution.answered(UnitResult(b"%d" % unit, failed), world.now)
            case StoreResults():
                if shelf.store(self.run.page, self.version, step):
                    self.version += 1
                    self.execution.stored(step, world.now)
                else:
                    self.version, coverage = shelf.pages[self.run.page]
                    self.execution.refused(coverage)
        self.next = self.execution.next_step(world.now)
        return None


class WorkerDied(Exception):
    """The worker is dead."""


class Coordinator:
    """A process with a planner, and its workers."""

    def __init__(self, world: World) -> None:
        self.world = world
        batch = world.batch
        missing = UnitSelection([(0, batch.total)]).without(world.shelf.recorded())
        self.planner = RunPlanner(missing, slots=world.slots, attempts=batch.attempts)
        self.workers: list[Worker] = []
        self.waiting: list[Run] = []

    def dispatch(self) -> None:
        """Start the runs for which there are slots."""
        while run := self.planner.next_run(self.world.now):
            self.waiting.append(run)
        while self.waiting and len(self.workers) < self.world.slots:
            self.workers.append(Worker(self.world, self.waiting.pop(0)))

    def lose(self, worker: Worker) -> None:
        """One of the workers has died."""
        self.workers.remove(worker)
        recorded = self.world.shelf.pages[worker.run.page][1].recorded
        self.planner.died(worker.run, recorded, "killed", self.world.now)


class World:
    """Everything, with one step at a time."""

    def __init__(self, batch: Batch, seed: int = 0, *, slots: int = 2, coordinators: int = 1):
        self.batch = batch
        self.slots = slots
        self.draw = random.Random(seed)
        self.now = 0.0
        self.shelf = ModelStore(batch)
        self.executions: Counter[int] = Counter()
        self.repeated: list[int] = []  # units that ran again although they had an answer
        self.given_up: list[int] = []
        self.late: list[tuple[int, int, StoreResults]] = []  # changes on their way, of dead workers
        self.orphans: list[Worker] = []  # workers whose coordinator has died
        self.coordinators = [Coordinator(self) for _ in range(coordinators)]

    def executed(self, unit: int) -> None:
        """Note that a unit runs."""
        self.now += UNIT_S / self.slots
        self.executions[unit] += 1
        if unit in self.shelf.answers:
            self.repeated.append(unit)

    def step(self) -> Worker | None:
        """Let a random worker take its next step; returns it if it goes on."""
        for coordinator in self.coordinators:
            coordinator.dispatch()
        coordinator = self.draw.choice([each for each in self.coordinators if each.workers])
        worker = self.draw.choice([*coordinator.workers, *self.orphans])
        try:
            report = worker.step()
        except WorkerDied:
            self.kill(worker)
            return None
        if report is not None and worker in self.orphans:
            self.orphans.remove(worker)
        elif report is not None:
            coordinator.workers.remove(worker)
            for _ in range(2):  # Ray may repeat it
                coordinator.planner.finished(worker.run, report, self.now)
        return None if report is not None else worker

    def kill(self, worker: Worker, *, sent: bool = False) -> None:
        """End a worker; `sent`: its next change is on its way to the store."""
        if sent and isinstance(worker.next, StoreResults):
            self.late.append((worker.run.page, worker.version, worker.next))
        if worker in self.orphans:
            self.orphans.remove(worker)
        for coordinator in self.coordinators:
            if worker in coordinator.workers:
                coordinator.lose(worker)

    def replace(self, coordinator: Coordinator, *, orphans: bool) -> None:
        """End a coordinator, and start another; `orphans`: the workers go on without it."""
        if orphans:
            self.orphans += coordinator.workers
        self.coordinators[self.coordinators.index(coordinator)] = Coordinator(self)

    def deliver(self) -> None:
        """Let the changes of dead workers arrive."""
        while self.late:
            self.shelf.store(*self.late.pop())

    def finish(self) -> None:
        """Go on until every coordinator is done, and check the answers."""
        for _ in range(100 * self.batch.total + 1000):
            if all(each.planner.is_done for each in self.coordinators):
                break
            self.step()
        else:
            raise AssertionError(f"the batch does not end: {len(self.shelf.answers)} answers")
        self.check()
        self.deliver()
        while self.orphans:
            if self.orphans[0].step() is not None:
                self.orphans.pop(0)
        self.check()

    def check(self) -> None:
        """Each unit has one answer, which is right, and the records follow one another."""
        batch, answers = self.batch, self.shelf.answers
        assert sorted(answers) == [*range(batch.total)]
        bad = {*batch.raising, *batch.deadly}
        assert {unit for unit, answer in answers.items() if answer.failed} == bad
        covered = sorted(self.shelf.records)
        assert [first for first, _ in covered] == [0, *(end for _, end in covered[:-1])]
        for page, (_, coverage) in self.shelf.pages.items():
            failed = {
                page * PAGE + place
                for first, end in bitmap_ranges(coverage.failed)
                for place in range(first, end)
            }
            assert failed == {unit for unit in bad if unit // PAGE == page}
