"""A unit of `map` fails only if it causes the error: planner and workers, in virtual time."""

import heapq
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any

import pytest

from raycons import GiveUp, RetryAfter
from raycons.features.jobs.maps.core.attribution import FailureTracker
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, offsets_of
from raycons.features.jobs.maps.core.blame import MIN_DEATHS, WorkerDeath
from raycons.features.jobs.maps.core.execution import Call, RunExecution, UnitResult
from raycons.features.jobs.maps.core.outages import (
    LAST_ROWS_S,
    LONE_WRITER_S,
    MAX_OUTAGE_S,
    BlockedWriters,
    Outage,
)
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import RunOptions
from raycons.features.jobs.maps.core.streaks import (
    FREE_RETRIES,
    STREAK,
    WHOLE,
    FailedCall,
    Streak,
    WorkerHealth,
    WorkerId,
)
from raycons.features.jobs.maps.core.triage import TriagePlanner
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.user_functions.symptoms import Symptom, symptom_of
from tests.planted import assert_found

START_S, IDLE_S, AVOID_S = 1.0, 0.25, 60.0


@dataclass
class Process:
    health: WorkerHealth
    is_broken: bool = False


class Job:
    """Each of its `slots` is a node with one worker. It calls `function(job, process, units)`."""

    def __init__(
        self,
        function: Callable[[Job, Process, list[int]], None],
        total: int,
        slots: int = 1,
        call_s: float = 0.01,
        **options: Any,
    ) -> None:
        self.now, self.call_s = 1.0, call_s
        self.calls: Counter[int] = Counter()  # by unit
        self.refused = 0  # calls
        self.down_at: float | None = None
        self._function, self._total, self._slots = function, total, slots
        self._options = RunOptions(**options, limits_calls="attempts" in options)
        self._pages: dict[int, DoneBitmap] = {}
        self._pids = count()
        self._planner = TriagePlanner(self._options, slots=slots, random=Random(0))

    @property
    def failed(self) -> set[int]:
        return {n * PAGE + at for n, page in self._pages.items() for at in offsets_of(page.failed)}

    @property
    def replaced(self) -> int:
        return len(self._planner.tracker.replacements)

    def run(self) -> str:
        """Run with a new planner until the end; returns the reason if the job pauses instead."""
        recorded = {n: page.recorded for n, page in self._pages.items()}
        missing = UnitSelection([(0, self._total)]).without(recorded)
        plans = {page: self._planner.plan_of(page)._replace(runs=[]) for page in missing}
        planner = self._planner = TriagePlanner(self._options, slots=self._slots, random=Random(0))
        planner.restore(plans, missing)
        planner.replan(missing, self._options)
        nodes = [(self.now, node, self._serve(str(node))) for node in range(self._slots)]
        while not planner.is_done:
            if (outage := planner.tracker.outage) and outage.reason_to_pause:
                return outage.reason_to_pause
            self.now, node, steps = nodes[0]
            assert self.now < 20_000, "the job does not end"
            heapq.heapreplace(nodes, (self.now + next(steps), node, steps))
        assert sum(each.recorded.bit_count() for each in self._pages.values()) == self._total
        return ""

    def _serve(self, node: str) -> Iterator[float]:
        replacements = self._planner.tracker.replacements
        while True:
            process = Process(WorkerHealth(id := WorkerId(node, next(self._pids))))
            while not (ended := [each for each in replacements if each.worker == id]):
                if (run := self._planner.next_run(self.now)) is None:
                    yield IDLE_S
                elif any(each.worker == id for each in replacements):
                    nothing = RunExecution(run, DoneBitmap(), self._options, now=0.0).report(0.0)
                    self._planner.finished(run, nothing, self.now)
                else:
                    yield from self._execute(run, process)
            yield AVOID_S if ended[0].healthy_nodes else START_S

    def _execute(self, run: Run, process: Process) -> Iterator[float]:
        assert run.guidance is not None
        streak, planner = Streak(run.guidance, process.health), self._planner
        execution = RunExecution(run, DoneBitmap(), self._options, now=self.now, streak=streak)
        lanes = range(execution.concurrency)
        while calls := [*filter(None, (execution.next_call(self.now) for _ in lanes))]:
            if self.call_s > 1:
                planner.progressed(run, execution.status(), self.now)
            yield 0.001 if process.is_broken else self.call_s
            for call in calls:
                self._call(execution, call, process, [run.page * PAGE + at for at in call.offsets])
        execution.store_rejected(self._pages.get(run.page, DoneBitmap()))
        if change := execution.next_store():
            self._pages[run.page] = change.bitmap
            execution.stored(change, self.now)
        planner.track(run, report := execution.report(0.0), self.now)
        planner.progressed(run, execution.status(), self.now)
        planner.finished(run, report, self.now)
        yield 0.001

    def _call(self, execution: RunExecution, call: Call, where: Process, units: list[int]) -> None:
        self.calls.update(units)
        try:
            self._function(self, where, units)
        except RetryAfter as error:
            self.refused += 1
            execution.postponed(call, error.seconds, self.now)
        except (RuntimeError, OSError, GiveUp) as error:
            self.refused += 1
            failure, symptom = UnitResult(b"", failed=True), symptom_of(error)
            execution.raised(call, failure, self.now, error=repr(error), symptom=symptom)
        else:
            execution.returned(call, [UnitResult(b"")] * len(units), self.now)


Function = Callable[[Job, Process, list[int]], None]

SHAPES = pytest.mark.parametrize(
    "shape",
    [
        {},
        {"slots": 4},
        {"call_s": 5.0},
        {"call_s": 5.0, "slots": 3},
        {"batch_size": 32},
        {"concurrency": 20, "slots": 2},
        {"attempts": 3, "delays_s": (1.0,)},
        {"attempts": 5, "call_s": 5.0},
    ],
    ids=str,
)


def raising(bad: set[int], error: type[Exception] = RuntimeError) -> Function:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if not bad.isdisjoint(units):
            raise error

    return function


def poisoned_by(poison: set[int]) -> Function:
    def function(job: Job, process: Process, units: list[int]) -> None:
        process.is_broken |= not poison.isdisjoint(units)
        if process.is_broken:
            raise RuntimeError("CUDA error")

    return function


def down_for(
    seconds: float, after_units: int = 70, error: type[Exception] = ConnectionRefusedError
) -> Function:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if len(job.calls) > after_units:
            job.down_at = job.down_at or job.now
            if job.now < job.down_at + seconds:
                raise error

    return function


@pytest.mark.slow
@SHAPES
@pytest.mark.parametrize("error", [RuntimeError, ConnectionError])
def test_scattered_bad_units_cost_only_their_attempts(shape: Any, error: Any) -> None:
    job = Job(raising(bad := {0, 17, 60, 99}, error), 100, **{"attempts": 1} | shape)
    assert (job.run(), job.failed, job.replaced) == ("", bad, 0)
    if "batch_size" not in shape:
        assert {job.calls[unit] for unit in bad} == {shape.get("attempts", 1)}


@pytest.mark.slow
@SHAPES
@pytest.mark.parametrize("poison", [{0}, {25}, {98}, {25, 26}, {10, 30, 50, 70}], ids=str)
def test_a_unit_that_breaks_its_worker_fails_alone(shape: Any, poison: set[int]) -> None:
    job = Job(poisoned_by(poison), 100, **shape)
    assert (job.run(), job.failed) == ("", poison)


@pytest.mark.slow
@pytest.mark.parametrize(
    "shape", [{}, {"slots": 4}, {"call_s": 5.0}, {"delays_s": (60.0,)}, {"max_deaths": 1}], ids=str
)
@pytest.mark.parametrize(
    "poison", [{20, 23, 26}, {25, 26, 27}, {55, 57}, {36, 54}, {*range(3, 60, 4)}], ids=str
)
def test_a_last_attempt_waits_for_a_healthy_worker(shape: Any, poison: set[int]) -> None:
    job = Job(poisoned_by(poison), 60, attempts=2, **shape)
    assert (job.run(), job.failed, max(job.calls.values())) == ("", poison, 2)


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [1.0, 600.0])
@pytest.mark.parametrize("call_s", [0.01, 5.0])
def test_after_a_broken_worker_scattered_bad_units_cost_few_others(
    call_s: float, delay_s: float
) -> None:
    def function(*arguments: Any) -> None:
        poisoned_by({20})(*arguments)
        raising(bad)(*arguments)

    bad = {*range(40, 240, 4)}
    job = Job(function, 240, call_s=call_s, attempts=2, delays_s=(delay_s,))
    assert (job.run(), job.failed) == ("", bad | {20})
    assert job.replaced < STREAK  # only the units that failed in a broken worker get healthy ones


@pytest.mark.parametrize("shape", [{}, {"slots": 4}, {"concurrency": 20}], ids=str)
@pytest.mark.parametrize("attempts", [1, 2, 3])
def test_a_new_worker_repeats_a_unit_only_within_its_attempts(attempts: int, shape: Any) -> None:
    job = Job(raising(bad := {*range(10, 50)}), 100, attempts=attempts, **shape)
    assert (job.run(), job.failed) == ("", bad) and 0 < job.replaced <= 10
    assert {job.calls[unit] for unit in bad} == {attempts}


@pytest.mark.parametrize(("attempts", "lost"), [(1, STREAK), (2, 1)])
def test_each_broken_worker_costs_one_attempt_of_a_few_units(attempts: int, lost: int) -> None:
    job = Job(poisoned_by(poison := {*range(50, 500, 100)}), 500, attempts=attempts)
    assert (job.run(), job.failed) == ("", {unit + n for unit in poison for n in range(lost)})


@pytest.mark.parametrize(("attempts", "delay_s", "most"), [(1, 0, 100), (3, 0, 20), (2, 60, 20)])
def test_later_broken_workers_cost_no_more_units(attempts: int, delay_s: float, most: int) -> None:
    function = poisoned_by({*range(7, 1000, 50)})
    job = Job(function, 1000, call_s=0.01, attempts=attempts, delays_s=(delay_s,))
    assert not job.run() and len(job.failed) <= most


def test_frequent_errors_cost_few_workers_with_one_attempt() -> None:
    bad = {*Random(0).sample(range(2000), 1000)}
    job = Job(raising(bad), 2000, call_s=0.01, attempts=1)
    assert (job.run(), job.failed) == ("", bad) and job.replaced <= 5


def test_a_broken_worker_costs_a_batch_no_attempt() -> None:
    job = Job(poisoned_by({25}), 100, attempts=1, batch_size=32)
    assert (job.run(), job.failed) == ("", {25})


def test_a_bad_host_stays_avoided_with_one_attempt() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if process.health.id.node == "0":
            process.is_broken = True
            raise RuntimeError

    job = Job(function, 400, slots=2, call_s=1.0, attempts=1)
    assert not job.run() and job.now > 3 * AVOID_S


@pytest.mark.slow
@SHAPES
@pytest.mark.parametrize("error", [RuntimeError, ConnectionRefusedError])
def test_a_host_on_which_all_calls_fail_costs_no_unit(shape: Any, error: Any) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if process.health.id.node == "0":
            process.is_broken = True
            raise error

    job = Job(function, 200, **shape | {"slots": 2})
    assert (job.run(), job.failed) == ("", set())


@pytest.mark.slow
@SHAPES
@pytest.mark.parametrize("after_units", [0, 70])
def test_an_outage_fails_no_unit_and_gets_few_calls(shape: Any, after_units: int) -> None:
    job = Job(down_for(300.0, after_units), 300, **shape)
    assert (job.run(), job.failed) == ("", set())
    assert job.refused < 80 and job.replaced <= 1


def test_a_service_that_has_died_inside_its_worker_gets_a_new_one() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if process.health.id.pid == 0 and len(job.calls) > 10:
            raise ConnectionRefusedError

    job = Job(function, 100)
    assert (job.run(), job.failed, job.replaced) == ("", set(), 1)


def test_a_long_outage_pauses_the_job_and_the_next_planner_waits_too() -> None:
    job = Job(down_for(MAX_OUTAGE_S + 100), 300)
    assert "lasted for 15 minutes" in job.run() and job.now < MAX_OUTAGE_S + 30
    assert (job.run(), job.failed) == ("", set())


@pytest.mark.slow
@SHAPES
@pytest.mark.parametrize("left", [1, 2, 5])
def test_a_short_outage_during_the_last_calls_fails_none(shape: Any, left: int) -> None:
    job = Job(down_for(150.0, after_units=100 - left), 100, **shape)
    assert (job.run(), job.failed) == ("", set())


def status(code: int) -> type[Exception]:
    return type("HTTPError", (OSError,), {"status": code})


@pytest.mark.slow
@SHAPES
def test_a_rate_limit_fails_no_unit(shape: Any) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if served[int(job.now / 20)] >= 50:
            raise status(429)
        served[int(job.now / 20)] += len(units)

    served: Counter[int] = Counter()
    job = Job(function, 600, **{"attempts": 1} | shape)
    assert (job.run(), job.failed, job.replaced) == ("", set(), 0) and job.refused < 1000


@pytest.mark.parametrize("times", [1, 2])
def test_each_unit_may_fail_at_first(times: int) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if job.calls[units[0]] <= times:
            raise status(500)

    job = Job(function, 100)
    assert (job.run(), job.failed) == ("", set()) and job.now < 100


def test_a_unit_that_fails_while_others_succeed_gets_a_few_retries() -> None:
    job = Job(raising({3}, status(500)), 100, call_s=1.0)
    assert (job.run(), job.failed, job.calls[3]) == ("", {3}, 1 + FREE_RETRIES)


@pytest.mark.parametrize("shape", [{}, {"slots": 4}, {"batch_size": 8}], ids=str)
@pytest.mark.parametrize("code", [429, 503])
def test_a_last_unit_fails_after_the_stated_time(code: int, shape: Any) -> None:
    job = Job(raising({19}, status(code)), 20, **shape)
    assert (job.run(), job.failed) == ("", {19}) and 0 < job.now - LAST_ROWS_S < 60


DEFAULTS = pytest.mark.parametrize(
    "shape",
    [{}, {"slots": 4}, {"call_s": 30.0}, {"batch_size": 1000}, {"concurrency": 20}],
    ids=str,
)


@pytest.mark.slow
@DEFAULTS
@pytest.mark.parametrize("bad", [[7], [99], range(40, 48), range(92, 100)], ids=str)
def test_by_default_six_calls_may_have_had_an_effect(bad: Any, shape: Any) -> None:
    job = Job(raising({*bad}, TimeoutError), 100, **shape)
    assert (job.run(), job.failed) == ("", {*bad}) and max(job.calls.values()) <= 6


@pytest.mark.slow
@DEFAULTS
@pytest.mark.parametrize(("seconds", "after_units"), [(600.0, 0), (600.0, 30), (60.0, 90)])
def test_six_calls_outlast_an_outage(seconds: float, after_units: int, shape: Any) -> None:
    job = Job(down_for(seconds, after_units, TimeoutError), 100, **shape)
    assert (job.run(), job.failed) == ("", set()) and max(job.calls.values()) <= 6


@pytest.mark.parametrize("max_deaths", [0, 2])
@pytest.mark.parametrize("timeouts", [0, 2, FREE_RETRIES])
def test_default_retries_leave_a_unit_all_its_crashes(timeouts: int, max_deaths: int) -> None:
    options = RunOptions(max_deaths=max_deaths)
    planner = TriagePlanner(options, slots=1, random=Random(0))
    planner.replan({0: 1}, options)
    for call in range(timeouts + (max_deaths or MIN_DEATHS)):
        run = planner.next_run(now := 100.0 * call)
        assert run and not run.given_up
        if call < timeouts:
            planner.finished(run, RunReport(recorded=0, raised=1, executed=1, took_s=1.0), now)
        else:
            planner.died(run, 0, WorkerDeath("killed"), now)
    run = planner.next_run(1e6)
    assert run and run.given_up == "killed"


@pytest.mark.parametrize("attempts", [1, 3])
def test_attempts_limit_the_calls_that_may_have_had_an_effect(attempts: int) -> None:
    job = Job(raising({*range(5, 20)}, TimeoutError), 20, attempts=attempts)
    assert not job.run() and max(job.calls.values()) == attempts


@pytest.mark.parametrize("attempts", [1, 2, 3, 8])
def test_attempts_limit_such_calls_of_a_batch_too(attempts: int) -> None:
    job = Job(raising({5}, TimeoutError), 64, attempts=attempts, batch_size=16)
    assert not job.run() and max(job.calls.values()) == max(attempts, 2)
    assert job.failed == {5}


@pytest.mark.slow
@SHAPES
def test_a_revoked_key_pauses_the_job_but_a_forbidden_unit_does_not(shape: Any) -> None:
    job = Job(raising({*range(70, 9000)}, status(401)), 9000, **shape)
    assert "Check the credentials" in job.run() and len(job.failed) < 10 and job.refused < 150
    job = Job(raising(bad := {3, 99}, status(403)), 100, **shape)
    assert (job.run(), job.failed) == ("", bad)


@pytest.mark.slow
@pytest.mark.parametrize("shape", [{}, {"slots": 4}, {"batch_size": 8}, {"attempts": 1}], ids=str)
@pytest.mark.parametrize("new", [0, 20])
@pytest.mark.parametrize("code", [403, 500, 503])
def test_the_failures_of_an_earlier_run_do_not_pause_a_job(code: int, new: int, shape: Any) -> None:
    job = Job(raising(bad := {*range(100)}, status(code)), 100 + new, retried_below=100, **shape)
    assert (job.run(), job.failed) == ("", bad) and job.now < LAST_ROWS_S + 100


@pytest.mark.slow
@pytest.mark.parametrize("shape", [{}, {"slots": 4}, {"batch_size": 8}, {"attempts": 1}], ids=str)
@pytest.mark.parametrize("new", [0, 20])
def test_throttled_failures_of_an_earlier_run_fail_again(new: int, shape: Any) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if min(units) < 100:
            raise status(429)
        job.down_at = job.now

    job = Job(function, 100 + new, retried_below=100, **shape)
    assert (job.run(), job.failed) == ("", {*range(100)})
    assert job.now - (job.down_at or 0.0) < LAST_ROWS_S + 100


def test_a_rate_limit_in_a_rerun_fails_no_unit_after_forbidden_ones() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if units[0] < 100 or served[int(job.now / 60)] >= 10:
            raise status(403 if units[0] < 100 else 429)
        served[int(job.now / 60)] += 1

    served: Counter[int] = Counter()
    job = Job(function, 200, retried_below=200)
    assert (job.run(), job.failed) == ("", {*range(100)})


@pytest.mark.slow
def test_a_rate_limit_fails_no_unit_once_the_quota_of_a_rerun_is_back() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if len(job.failed) < 5 or served[int(job.now / 60)] >= 10:
            raise status(429)
        served[int(job.now / 60)] += 1

    served: Counter[int] = Counter()
    job = Job(function, 200, call_s=1.0, retried_below=200)
    assert not job.run() and len(job.failed) < 10


@pytest.mark.parametrize(("period_s", "units", "concurrency"), [(300, 500, 1), (60, 2000, 8)])
def test_each_short_outage_of_a_rerun_is_waited_out(
    period_s: int, units: int, concurrency: int
) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if job.now % period_s < period_s / 10:
            raise status(503)

    job = Job(function, units, call_s=1.0, retried_below=units, concurrency=concurrency)
    assert (job.run(), job.failed) == ("", set())


@pytest.mark.parametrize(("seconds", "failed"), [(150.0, 0), (600.0, 20)])
def test_an_outage_in_a_rerun_fails_no_new_unit(seconds: float, failed: int) -> None:
    job = Job(down_for(seconds, after_units=0), 200, retried_below=20)
    assert not job.run() and job.failed <= {*range(failed)}


@pytest.mark.parametrize("shape", [{}, {"slots": 4}, {"batch_size": 16}], ids=str)
def test_an_outage_with_status_502_fails_no_unit(shape: Any) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if len(job.calls) > 30 and job.now < 120:
            raise status(502)

    job = Job(function, 200, **shape)
    assert (job.run(), job.failed) == ("", set())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "bad"),
    [
        *((RuntimeError, bad) for bad in (range(200), range(50, 150), range(190, 200))),
        *(
            (ConnectionError, bad) for bad in (range(50, 100), range(190, 200))
        ),  # more are an outage
    ],
)
@SHAPES
def test_neighbouring_bad_units_end_the_job(shape: Any, error: Any, bad: range) -> None:
    job = Job(raising({*bad}, error), 200, **shape)
    assert (job.run(), job.failed) == ("", {*bad}) and job.replaced <= 15


@pytest.mark.sampled(3)
@pytest.mark.slow
@pytest.mark.parametrize("shape", [{}, {"slots": 32}, {"batch_size": 500, "slots": 4}], ids=str)
@pytest.mark.parametrize("bad", [range(10_000), range(500, 10_500), range(1000, 11_000)], ids=str)
def test_ten_thousand_bad_units_cost_few_workers(shape: Any, bad: range) -> None:
    job = Job(raising({*bad}), 11_000, **shape)
    assert (job.run(), job.failed) == ("", {*bad}) and job.replaced <= 15


def test_frequent_errors_cost_few_workers() -> None:
    job = Job(raising(bad := {*Random(1).sample(range(3000), 1500)}), 3000)
    assert (job.run(), job.failed) == ("", bad) and job.replaced <= 5


def test_give_up_starts_no_streak() -> None:
    job = Job(raising(bad := {*range(10, 90)}, GiveUp), 100)
    assert (job.run(), job.failed, job.replaced, job.calls.total()) == ("", bad, 0, 100)


def test_a_batch_that_keeps_raising_retry_after_is_split() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if len(units) > 60:
            raise RetryAfter(0)

    job = Job(function, 200, batch_size=1000)
    assert (job.run(), job.failed) == ("", set()) and job.refused < 15


def test_a_worker_keeps_its_results_unless_only_its_own_writes_fail() -> None:
    writers, first, second = BlockedWriters(), WorkerId("a"), WorkerId("b")
    writers.note(1, first, "disk full", now=0.0)
    assert "disk full" in writers.blocked_reason and not writers.take_hopeless(now=1e6)
    writers.stored(second, now=10.0)
    assert not writers.take_hopeless(now=LONE_WRITER_S)
    writers.note(2, second, "disk full", now=20.0)
    assert not writers.take_hopeless(now=1e6)
    writers.note(2, second, "", now=30.0)
    assert writers.take_hopeless(now=10.0 + LONE_WRITER_S) == {1: (first, "disk full", {"b"})}


def test_a_host_that_could_write_keeps_its_results_while_the_others_are_idle() -> None:
    writers, first, second = BlockedWriters(), WorkerId("a"), WorkerId("b")
    for worker in (first, second):
        writers.stored(worker, now=0.0)
    writers.note(1, first, "503", now=10.0)
    writers.note(2, WorkerId("c"), "not mounted", now=10.0)
    assert [*writers.take_hopeless(now=1e6)] == [2]


def test_a_host_that_cannot_read_is_avoided_as_long_as_others_read_its_shards() -> None:
    tracker, healthy = FailureTracker(), WorkerHealth(WorkerId("a"))
    tracker.saw(healthy.id, 0.0)
    for unit in range(1, 6):
        now = 100.0 * unit
        blind = Streak(tracker.guidance([]), WorkerHealth(WorkerId("b", unit)))
        blind.hold((unit, WHOLE), FailedCall(Symptom.ACCESS, "no file", now, now), "", tries=0)
        tracker.take(blind.report(), blind.guidance, now)
        tracker.tick(now + 50, is_idle=False)
        other = Streak(tracker.guidance([unit]), healthy)
        assert not other.guidance.blamed
        other.succeeded((unit, 0), now + 50, now + 50)
        tracker.take(other.report(), other.guidance, now + 50)


BUGS: dict[str, tuple[Any, str, str, Callable[[], None]]] = {
    "no host is avoided": (
        FailureTracker._has_bad_host,
        "return has_sign and",
        "return False and",
        test_a_host_that_cannot_read_is_avoided_as_long_as_others_read_its_shards,
    ),
    "a requeued shard never recovers": (
        Streak.succeeded,
        ", (row[0], WHOLE)",
        "",
        test_a_host_that_cannot_read_is_avoided_as_long_as_others_read_its_shards,
    ),
    "an outage never pauses the job": (
        Outage.back_off,
        "now - self.began_at",
        "0.0",
        test_a_long_outage_pauses_the_job_and_the_next_planner_waits_too,
    ),
    "a long outage drops the results": (
        BlockedWriters.note,
        "math.inf",
        "MAX_OUTAGE_S",
        test_a_host_that_could_write_keeps_its_results_while_the_others_are_idle,
    ),
}


@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name: str) -> None:
    assert_found(*BUGS[name])


def test_a_rerun_gets_free_retries_again_after_a_long_outage() -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        calls[units[0]] += 1
        if job.now < LAST_ROWS_S + 20 or (units[0] % 5 == 0 and calls[units[0]] == 1):
            raise status(503)

    calls: Counter[int] = Counter()
    job = Job(function, 500, call_s=1.0, retried_below=500)
    assert not job.run() and job.failed <= {*range(50)}


@pytest.mark.parametrize("code", [429, 503])
def test_a_forbidden_unit_during_an_outage_does_not_pause_the_job(code: int) -> None:
    def function(job: Job, process: Process, units: list[int]) -> None:
        if units[0] in forbidden or 70 < job.now < 190:
            raise status(403 if units[0] in forbidden else code)

    forbidden = {*range(3, 200, 4)}
    job = Job(function, 200, call_s=1.0)
    assert (job.run(), job.failed) == ("", forbidden)
