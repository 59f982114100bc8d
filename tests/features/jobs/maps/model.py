"""A small world for batches: the shipped planner and workers, a store, and a virtual clock.

Each step is one that a process takes between two moments at which it can be killed: it begins a
call, ends one, or sends one transaction to the store. The store checks every answer and every
checkpoint that it accepts.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Collection
from functools import partial
from typing import NamedTuple

from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, bitmap_of, offsets_of
from raycons.features.jobs.maps.core.blame import AttemptHistory, DeathCause, WorkerDeath
from raycons.features.jobs.maps.core.execution import Call, RunExecution, StoreResults, UnitResult
from raycons.features.jobs.maps.core.live_runs import LiveRuns
from raycons.features.jobs.maps.core.planner import (
    RUNS_PER_SLOT,
    PagePlan,
    Run,
    RunPlanner,
    RunReport,
)
from raycons.features.jobs.maps.core.runs import RunOptions, RunStatus
from raycons.features.jobs.maps.storage.checkpoint_records import Checkpoint, after_save
from raycons.features.jobs.maps.storage.plans import RUNS_PER_PLANNER
from raycons.features.jobs.maps.storage.selection import UnitSelection

UNIT_S = 0.3
TICK_S = 0.25
EPOCHS = 6
FAILURE = UnitResult(b"", failed=True)

Step = Callable[[], None]


class Batch(NamedTuple):
    """What runs."""

    total: int
    attempts: int = 1
    batch_size: int = 0
    concurrency: int = 1
    at_most_s: float = 0.0
    raising: Collection[int] = ()  # units that always raise
    deadly: Collection[int] = ()  # units that always kill their workers
    fatal: Collection[int] = ()  # units that always kill their host, with the coordinator
    hanging: Collection[int] = ()  # units that never return
    blocking: Collection[int] = ()  # the same, and no other thread of their process runs
    training: Collection[int] = ()  # units that save EPOCHS checkpoints
    fragile: Collection[int] = ()  # of them, those that kill their worker after each save
    circling: Collection[int] = ()  # of those, the ones that always save the same
    done: int = 0  # so many units have answers when the model begins

    @property
    def options(self) -> RunOptions:
        """Its options."""
        options = {name: getattr(self, name) for name in ("batch_size", "concurrency", "at_most_s")}
        return RunOptions(self.attempts, **options)

    @property
    def bad(self) -> set[int]:
        """The units that have to fail."""
        kinds = self.raising, self.deadly, self.fatal, self.hanging, self.blocking, self.circling
        return {unit for kind in kinds for unit in kind}


class ModelStore:
    """The store."""

    def __init__(self, batch: Batch) -> None:
        self.revision = 0
        self.done = batch.done
        self.results: dict[int, UnitResult] = {}
        self.records: list[tuple[int, int]] = []  # the first unit and the one after the last
        self.pages: defaultdict[int, tuple[int, DoneBitmap]] = defaultdict(
            lambda: (0, DoneBitmap())
        )
        self.plans: dict[int, tuple[bytes, list[Run]]] = {}
        self.statuses: dict[int, RunStatus] = {}
        self.checkpoints: dict[int, Checkpoint] = {}
        self.saved_by: dict[int, int] = {}  # the number of the latest run that has saved, by unit
        for first in range(0, batch.done, PAGE):
            end = min(batch.done, first + PAGE)
            self.pages[first // PAGE] = 1, DoneBitmap((1 << end - first) - 1)
            self.records.append((first, end))

    def store(self, page: int, version: int, change: StoreResults) -> bool:
        """Carry out the worker's transaction; returns whether its condition held."""
        if self.pages[page][0] != version:
            return False
        for first, results in change.records:
            for unit, result in enumerate(results, first):
                assert unit >= self.done and unit not in self.results, (
                    f"unit {unit} has two answers"
                )
                assert result.failed or result.data == b"%d" % unit, "the answer of another unit"
                self.results[unit] = result
            self.records.append((first, first + len(results)))
        self.pages[page] = version + 1, change.bitmap
        return True

    def save(self, unit: int, epoch: int, run: Run) -> None:
        """Carry out the save of a checkpoint."""
        if saved := after_save(self.checkpoints.get(unit), bytes([epoch]), run.number):
            assert run.number >= self.saved_by.get(unit, 0), "a late save has replaced a later one"
            self.checkpoints[unit], self.saved_by[unit] = saved, run.number

    def recorded(self) -> dict[int, int]:
        """The units with results, by page."""
        return {page: bitmap.recorded for page, (_, bitmap) in self.pages.items()}


class Task:
    """One run in a worker."""

    def __init__(self, worker: Worker, run: Run, *, alone: bool) -> None:
        self.worker, self.world, self.run, self.alone = worker, worker.world, run, alone
        self.version, bitmap = self.world.shelf.pages[run.page]
        options = self.world.batch.options
        self.execution = RunExecution(run, bitmap, options, now=self.world.now)
        self.calls: dict[Call, int] = {}  # with the next epoch of a training
        self.change: StoreResults | None = None  # on its way to the store
        self.is_stuck = False

    def units(self, call: Call) -> set[int]:
        """The units of a call."""
        return {self.run.page * PAGE + offset for offset in call.offsets}

    def steps(self) -> list[Step]:
        """What it can do now."""
        execution, now, batch = self.execution, self.world.now, self.world.batch
        execution.give_back_if_late(now)
        if execution.is_over and self.change is None:
            return [self.report]
        endless = set() if self.run.given_up else set(batch.hanging)
        steps: list[Step] = [
            partial(self.go_on, call) for call in self.calls if not self.units(call) & endless
        ]
        must_wait = execution.must_wait(now)
        has_lane = len(self.calls) < execution.concurrency and self.worker.has_lane
        if execution.has_waiting and has_lane and not must_wait:
            steps.append(self.begin)
        if self.change is not None or execution.has_store(now):
            steps.append(self.store)
        elif self.is_stuck:
            steps.append(self.ask_for_end)
        if overdue := [each for each in execution.overdue(now) if self.units(each) & endless]:
            steps.append(partial(self.abandon, overdue[0]))
        return steps

    def begin(self) -> None:
        if (call := self.execution.next_call(self.world.now)) is None:
            return
        if self.run.given_up:
            self.world.given_up += self.units(call)
            self.execution.raised(call, FAILURE, self.world.now, is_final=True)
            return
        saved = self.world.shelf.checkpoints.get(min(self.units(call)))
        self.calls[call] = saved.value[0] if saved else 0
        self.world.began(self.run, self.units(call))
        self.worker.is_blocked |= bool(self.units(call) & set(self.world.batch.blocking))

    def go_on(self, call: Call) -> None:
        world, batch, units = self.world, self.world.batch, self.units(call)
        world.now += UNIT_S / world.slots / batch.concurrency
        if units & set(batch.fatal):
            world.lose_host(self.worker)
        elif units & set(batch.deadly):
            world.kill(self.worker)
        elif units & set(batch.training) and self.calls[call] < EPOCHS:
            (unit,) = units
            self.calls[call] = 1 if unit in batch.circling else self.calls[call] + 1
            world.epochs[unit] += 1
            world.shelf.save(unit, self.calls[call], self.run)
            if unit in batch.fragile:
                world.kill(self.worker)
        elif units & set(batch.raising):
            del self.calls[call]
            self.execution.raised(call, FAILURE, world.now)
        else:
            del self.calls[call]
            results = [
                UnitResult(b"%d" % (self.run.page * PAGE + offset)) for offset in call.offsets
            ]
            self.execution.returned(call, results, world.now)

    def store(self) -> None:
        """Send a change, or get its result: calls go on between the two."""
        if (change := self.change) is None:
            self.change = self.execution.next_store()
            return
        self.change = None
        if self.world.shelf.store(self.run.page, self.version, change):
            self.version += 1
            self.execution.stored(change, self.world.now)
        else:
            self.version, bitmap = self.world.shelf.pages[self.run.page]
            self.execution.store_rejected(bitmap)

    def abandon(self, call: Call) -> None:
        self.execution.abandon(call, FAILURE, self.world.now)
        self.is_stuck = True

    def ask_for_end(self) -> None:
        if change := self.execution.next_store():
            self.change = change
            return
        self.tell(self.execution.status())
        self.world.kill(self.worker, is_asked=True)

    def tell(self, status: RunStatus | None) -> None:
        """Store a status, which the coordinator then sees."""
        if status is not None:
            shelf = self.world.shelf
            shelf.revision += 1
            shelf.statuses[self.run.number] = status
            if coordinator := self.worker.coordinator:
                coordinator.take_status(self.run, status)

    def report(self) -> None:
        self.tell(self.execution.next_status(self.world.now))
        self.worker.tasks.remove(self)
        if coordinator := self.worker.coordinator:
            coordinator.live.remove(self.run)
            for _ in range(2):  # Ray may repeat it
                coordinator.planner.finished(self.run, self.execution.report(0.0), self.world.now)


class Worker:
    """A process. Without `concurrency` it has one run at a time."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.world = coordinator.world
        self.coordinator: Coordinator | None = coordinator  # None: it has died
        self.tasks: list[Task] = []
        self.is_blocked = False

    @property
    def has_lane(self) -> bool:
        """Whether another call can begin."""
        return sum(len(each.calls) for each in self.tasks) < self.world.batch.concurrency

    def has_room(self, *, alone: bool) -> bool:
        """Whether it takes another run, as `ActorPool` decides."""
        if alone or self.world.batch.concurrency == 1 or any(each.alone for each in self.tasks):
            return not self.tasks
        return sum(each.execution.has_waiting for each in self.tasks) < RUNS_PER_SLOT


class Coordinator:
    """A process with a planner, and its workers. It does what `BatchScheduler` does."""

    def __init__(self, world: World) -> None:
        self.world, shelf = world, world.shelf
        options = world.batch.options
        missing = UnitSelection([(0, world.batch.total)]).without(shelf.recorded())
        shelf.revision += 1
        last_number = shelf.revision * RUNS_PER_PLANNER
        self.planner = RunPlanner(options, slots=world.slots, last_number=last_number)
        self.live = LiveRuns()
        self.workers = [Worker(self) for _ in range(world.slots)]
        self.waiting: list[Run] = []
        plans = {
            n: PagePlan(AttemptHistory.decode(data), runs)
            for n, (data, runs) in shelf.plans.items()
        }
        runs = self.planner.restore(plans, missing)
        self.planner.replan(missing, options)
        for run in runs:
            self.end(run, DeathCause.LOST)

    def dispatch(self) -> None:
        """Start the runs for which there is room, and end the workers that are silent."""
        planner = self.planner
        while run := planner.next_run(self.world.now):
            self.waiting.append(run)
        while planner.changed:
            history, runs = planner.plan_of(page := planner.changed.pop())
            self.world.shelf.plans[page] = history.encode(), runs
        for run in sorted(self.waiting, key=planner.has_suspects, reverse=True):
            alone = planner.has_suspects(run)
            if free := [each for each in self.workers if each.has_room(alone=alone)]:
                worker = min(free, key=lambda each: len(each.tasks))
                worker.tasks.append(Task(worker, run, alone=alone))
                self.waiting.remove(run)
                self.live.add(run)
        for run in self.live.take_silent(self.world.now):
            for worker in [*self.workers]:
                if any(each.run is run for each in worker.tasks):
                    self.world.kill(worker, is_asked=True)

    def take_status(self, run: Run, status: RunStatus) -> None:
        """A worker has stored a status."""
        world = self.world
        if self.live.take_status(
            run.number, world.shelf.revision, status, world.now, world.batch.at_most_s
        ):
            self.planner.progressed(run, status, world.now)

    def lose(self, worker: Worker, *, is_asked: bool) -> None:
        """One of the workers has died; `is_asked`: for a time limit."""
        self.workers[self.workers.index(worker)] = Worker(self)
        for task in worker.tasks:
            cause = DeathCause.OVERDUE if is_asked else DeathCause.CRASH
            is_blamed = not is_asked or self.live.was_silent(task.run)
            is_shared = len(worker.tasks) > 1
            self.end(task.run, (DeathCause.SHARED if is_shared else cause) if is_blamed else None)
            self.live.remove(task.run)

    def end(self, run: Run, cause: DeathCause | None) -> None:
        """A run has ended without its report."""
        planner, shelf, now = self.planner, self.world.shelf, self.world.now
        if status := shelf.statuses.get(run.number):
            planner.progressed(run, status, now)
        recorded = shelf.pages[run.page][1].recorded
        if cause is None:
            planner.finished(run, RunReport(recorded, 0, 0, 0.0), now)
            return
        saved = (at % PAGE for at, each in shelf.checkpoints.items() if each.is_new_in(run.number))
        planner.died(run, recorded, WorkerDeath("killed", cause, bitmap_of(saved)), now)


class World:
    """Everything, with one step at a time."""

    def __init__(self, batch: Batch, seed: int = 0, *, slots: int = 2, coordinators: int = 1):
        self.batch = batch
        self.slots = slots
        self.draw = random.Random(seed)
        self.now = 1.0
        self.shelf = ModelStore(batch)
        self.executions: Counter[int] = Counter()
        self.alone: Counter[int] = Counter()  # of them, those in a call of their own
        self.epochs: Counter[int] = Counter()
        self.attempts: dict[int, int] = {}  # the highest of each unit
        self.repeated: list[int] = []  # units that ran again although they had a result
        self.given_up: list[int] = []
        self.late: list[tuple[int, int, StoreResults]] = []  # changes on their way, of dead workers
        self.orphans: list[Worker] = []  # workers whose coordinator has died
        self.coordinators = [Coordinator(self) for _ in range(coordinators)]

    @property
    def is_done(self) -> bool:
        """Whether every coordinator is done."""
        return all(each.planner.is_done for each in self.coordinators)

    @property
    def busy(self) -> list[Worker]:
        """The workers with a run."""
        workers = [worker for each in self.coordinators for worker in each.workers]
        return [each for each in (*workers, *self.orphans) if each.tasks]

    def began(self, run: Run, units: set[int]) -> None:
        """Note that a call begins."""
        assert len(units) <= (self.batch.batch_size or 1)
        self.executions.update(units)
        self.alone.update(units if len(units) == 1 else ())
        self.repeated += [unit for unit in units if unit in self.shelf.results]
        for unit in units:
            attempt = run.tries.get(unit % PAGE, 0) + 1
            self.attempts[unit] = max(self.attempts.get(unit, 0), attempt)

    def step(self) -> None:
        """Let a random worker take one of its next steps, or let some time pass."""
        for coordinator in self.coordinators:
            coordinator.dispatch()
        tasks = [task for each in self.busy if not each.is_blocked for task in each.tasks]
        for task in tasks:
            task.tell(task.execution.next_status(self.now))
        if steps := [step for task in tasks for step in task.steps()]:
            self.draw.choice(steps)()
        else:
            self.now += TICK_S

    def kill(self, worker: Worker, *, sent: bool = False, is_asked: bool = False) -> None:
        """End a worker; `sent`: its changes still arrive."""
        for task in worker.tasks if sent else ():
            if task.change is not None:
                self.late.append((task.run.page, task.version, task.change))
        if worker.coordinator is None:
            self.orphans.remove(worker)
        else:
            worker.coordinator.lose(worker, is_asked=is_asked)

    def lose_host(self, worker: Worker) -> None:
        """End a worker together with its coordinator."""
        if worker.coordinator is None:
            self.orphans.remove(worker)
        else:
            self.replace(worker.coordinator, orphans=False)

    def replace(self, coordinator: Coordinator, *, orphans: bool) -> None:
        """End a coordinator, and start another; `orphans`: the workers go on without it."""
        for worker in coordinator.workers if orphans else ():
            worker.coordinator = None
            self.orphans.append(worker)
        self.coordinators[self.coordinators.index(coordinator)] = Coordinator(self)

    def deliver(self) -> None:
        """Let the changes of dead workers arrive."""
        while self.late:
            self.shelf.store(*self.late.pop())

    def finish(self) -> None:
        """Go on until every coordinator is done, and check the results."""
        for _ in range(3000):
            if self.is_done:
                break
            self.step()
        else:
            raise AssertionError(f"the batch does not end: {len(self.shelf.results)} answers")
        self.check()
        self.deliver()
        for _ in range(100):
            if not self.busy:
                break
            self.step()
        self.check()

    def check(self) -> None:
        """Each unit has one answer, which is right, and the records follow one another."""
        batch, results = self.batch, self.shelf.results
        assert len(results) == batch.total - batch.done
        failed = {unit for unit in range(batch.done, batch.total) if results[unit].failed}
        assert failed == batch.bad, "other units have failed than the bad ones"
        covered = sorted(self.shelf.records)
        assert [first for first, _ in covered] == [0, *(end for _, end in covered[:-1])]
        assert failed == {
            page * PAGE + offset
            for page, (_, bitmap) in self.shelf.pages.items()
            for offset in offsets_of(bitmap.failed)
        }
