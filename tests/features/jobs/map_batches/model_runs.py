"""The model with the real planner, whose workers have several shards open.

Each open shard is a `Process`, and all those of a run die together. Time passes only while none of
them can take a step, so the clock shows how busy the call slots are.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

from greenlet import getcurrent

from raycons.errors import FileUnreachable, OutputUnreachable
from raycons.features.jobs.map_batches.arguments import SHARD_ATTEMPTS, SHARD_DELAYS_S
from raycons.features.jobs.map_batches.core.attempt import CallStuck
from raycons.features.jobs.map_batches.core.batching import Batch
from raycons.features.jobs.map_batches.core.blame import Death
from raycons.features.jobs.map_batches.core.contract import Outcome
from raycons.features.jobs.map_batches.core.slots import CallSlots, OpenShard, Recalled
from raycons.features.jobs.maps.core.bitmaps import DoneBitmap, bitmap_of
from raycons.features.jobs.maps.core.blame import DeathCause, WorkerDeath
from raycons.features.jobs.maps.core.execution import Call, RunExecution, UnitResult
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import RunOptions
from raycons.features.jobs.maps.core.stealing import StealingPlanner
from raycons.features.jobs.maps.core.streaks import Streak, Undecided, WorkerHealth, WorkerId
from raycons.features.user_functions.symptoms import storage_symptom_of
from tests.features.jobs.map_batches.model import Model, Process
from tests.features.jobs.map_batches.model_workers import Worker
from tests.features.jobs.map_batches.model_world import MemoryCalls, Row

OPTIONS = RunOptions(SHARD_ATTEMPTS, SHARD_DELAYS_S, SHARD_ATTEMPTS, has_rows=True)
MAX_STEPS = 50_000


@dataclass
class LiveRun:
    run: Run
    worker: Worker
    streak: Streak
    slots: CallSlots
    execution: RunExecution


@dataclass
class OverlapModel(Model):
    parallel: int = 1
    seed: int = 0
    call_s: Callable[[Row], float] = lambda _: 1.0  # by the first row of the call
    step_s: dict[str, float] = field(default_factory=dict)  # the latency of requests, by name
    most_calls: int = 0  # at the same time, in one worker

    def __post_init__(self) -> None:
        super().__post_init__()
        self._random = Random(self.seed)
        self.planner = StealingPlanner(OPTIONS, slots=self.parallel, random=self._random)
        self.live: dict[int, LiveRun] = {}
        self.wake_at: dict[Any, float] = {}  # by greenlet
        self.in_calls: dict[Batch, CallSlots] = {}
        self._idle: list[Worker] = []
        self._bitmap = DoneBitmap()
        self.run_program()
        units = bitmap_of(self.workers.units[each] for each in self.cluster.selected)
        self.planner.replan({0: units}, OPTIONS)

    def finish(self, until: Callable[[], bool] = lambda: False) -> float:
        """Run the job, and check its end. Returns the time."""
        for _ in range(MAX_STEPS):
            self._plan()
            now = self.services.now
            if until():
                return now
            if self.planner.is_done:
                self.step_s, self.services._back_at = {}, {}
                self.run()
                self.check_end()
                return now
            times = {each: self.wake_at.get(each.body, now) for each in self.processes}
            if due := [each for each, at in times.items() if at <= now]:
                self.advance(self._random.choice(due))
            else:
                self.services.now = min(times.values(), default=now + 0.25)
        raise AssertionError("the job does not end")

    def wait_until(self, time: float) -> None:
        self.wake_at[getcurrent()] = time
        super()._step("wait")

    def _step(self, name: str) -> None:
        self.wake_at[getcurrent()] = self.services.now + self.step_s.get(name, 0.0)
        super()._step(name)

    def calls(self, opened: OpenShard, *arguments: Any) -> MemoryCalls:
        return _TimedCalls(self, opened, *arguments)

    # --- the scheduler ----------------------------------------------------------------------------

    def _plan(self) -> None:
        planner, now = self.planner, self.services.now
        for live in [*self.live.values()]:
            self._supervise(live)
        while run := planner.next_run(now):
            assert run.guidance, "a shard was given up"
            replaced = {each.worker for each in planner.tracker.replacements}
            self._idle = [each for each in self._idle if each.health.id not in replaced]
            if not self._idle:
                self.workers.all.append(Worker(WorkerHealth(WorkerId(pid=run.number))))
            worker = self._idle.pop(0) if self._idle else self.workers.all[-1]
            streak = Streak(run.guidance, worker.health)
            execution = RunExecution(run, self._bitmap, OPTIONS, now=now, streak=streak)
            self.live[run.number] = LiveRun(run, worker, streak, self._slots(streak), execution)
            self._open_shards(self.live[run.number])

    def _supervise(self, live: LiveRun) -> None:
        planner, execution, now = self.planner, live.execution, self.services.now
        execution.store_rejected(self._bitmap)
        if change := execution.next_store():
            execution.stored(change, now)
            self._bitmap = change.bitmap
        self._open_shards(live)
        if status := execution.next_status(now):
            planner.progressed(live.run, status, now)
        if live.slots.is_stuck and not live.slots.has_results:
            self._end(live.run.number, None)
        elif execution.is_over:
            planner.track(live.run, report := execution.report(0.0), now)
            planner.finished(live.run, report, now)
            self._idle.append(self.live.pop(live.run.number).worker)

    def kill(self, process: Process, cause: DeathCause | None) -> None:
        self._end(process.run, cause)

    def _end(self, number: int, cause: DeathCause | None) -> None:
        run, now, recorded = self.live.pop(number).run, self.services.now, self._bitmap.recorded
        for process in [each for each in self.processes if each.run == number]:
            self.processes.remove(process)
            process.body.throw()
        if cause is None:
            self.planner.finished(run, RunReport(recorded, 0, 0, 0.0), now)
            return
        self.deaths += 1
        units = enumerate(map(self.unit, self.cluster.selected))
        saved = bitmap_of(at for at, unit in units if unit.saved and unit.saved[0] == number)
        self.planner.died(run, recorded, WorkerDeath("killed", cause, saved), now)

    # --- the workers ------------------------------------------------------------------------------

    def _open_shards(self, live: LiveRun) -> None:
        execution, slots, now = live.execution, live.slots, self.services.now
        if slots.must_stop:
            execution.give_back(now)
        if limit := self.planner.run_limit:
            execution.limit(limit)
        slots.limit(limit or math.inf)
        while (at := execution.next_offset) is not None:
            if not slots.has_room_for(shard := self.cluster.selected[at]):
                break
            death = self.planner.plan_of(0).history.last_deaths.get(at)
            self._change(shard, run=live.run.number, last_death=death and Death(*death))
            opened, call = slots.open(shard, lambda: None), execution.next_call(now)
            assert call is not None
            self._spawn("worker", partial(self._run, live, opened, call), shard, live.run.number)

    def _run(self, live: LiveRun, opened: OpenShard, call: Call) -> None:
        execution, services = live.execution, self.services
        try:
            with closing(opened):
                end = self._attempt(opened, live.run.number, self.cluster, live.worker, live.streak)
        except Recalled, CallStuck:
            execution.postponed(call, 0.0, services.now)
        except Undecided:
            execution.undecided(call, services.now)
        except (FileUnreachable, OutputUnreachable) as error:
            symptom = storage_symptom_of(error)
            execution.raised(call, UnitResult(b"", failed=True), services.now, symptom=symptom)
        else:
            self._change(opened.shard, end=end, saved=None)
            execution.returned(call, [UnitResult(b"")], services.now)


class _TimedCalls(MemoryCalls):
    """Calls that run side by side."""

    def __init__(self, model: OverlapModel, opened: OpenShard, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._model, self._slots, self._body = model, opened.slots, getcurrent()
        self._ends_at: dict[Batch, float] = {}
        self._is_waiting = self._is_woken = False
        opened.wake = self._wake

    def _wake(self) -> None:
        self._is_woken = True
        if self._is_waiting:
            self._model.wake_at[self._body] = self.now()

    def sleep(self, seconds: float) -> None:
        self._model.wait_until(self.now() + seconds)

    def start(self, batch: Batch) -> None:
        model = self._model
        self._ends_at[batch] = self.now() + model.call_s(batch.pieces[0].table[0])
        model.in_calls[batch] = self._slots
        model.most_calls = max(model.most_calls, [*model.in_calls.values()].count(self._slots))

    def wait(self, timeout_s: float) -> Sequence[tuple[Batch, Outcome]]:
        self._is_waiting, timeout_s = True, 0.0 if self._is_woken else timeout_s
        self._model.wait_until(min([self.now() + timeout_s, *self._ends_at.values()]))
        self._is_waiting = self._is_woken = False
        ended = [batch for batch, at in self._ends_at.items() if at <= self.now()]
        for batch in ended:
            del self._ends_at[batch], self._model.in_calls[batch]
        return [(batch, self._outcome(batch)) for batch in ended]
