"""In the model, no good row fails and no result is lost; it finds a planted bug for each rule."""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import msgspec
import pytest

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import ReadPlan
from raycons.features.jobs.map_batches.core.attempt import ShardAttempt
from raycons.features.jobs.map_batches.core.call_queue import CallQueue
from raycons.features.jobs.map_batches.core.contract import Raised
from raycons.features.jobs.maps.core import attribution
from raycons.features.jobs.maps.core.attribution import FailureTracker
from raycons.features.jobs.maps.core.outages import LAST_ROWS_S, MAX_PROBE_S, Outage
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.user_functions.symptoms import Symptom
from tests.features.jobs.map_batches.model import Model, Process
from tests.features.jobs.map_batches.model_world import Function, MemoryCalls
from tests.features.jobs.map_batches.test_model import ONE, at_each_step, model_of
from tests.planted import assert_found

SHARD_ROWS = pytest.mark.parametrize("shard_rows", [1, 2, 20, 60])


def rows(numbers: Iterable[int]) -> frozenset[tuple[str, int]]:
    return frozenset((ONE.path, each) for each in numbers)


def job(shard_rows: int, total: int = 60, **settings: Any) -> Model:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "tests.features.jobs.map_batches.model.PLAN", ReadPlan(shard_bytes=shard_rows)
        )
        return model_of(File(ONE.path, total, "1"), **{"batch_size": 8, "part_s": 10.0} | settings)


def finish(model: Model, workers: int = 2) -> int:
    """Run to the end, check that only the bad rows have failed, and count the replaced workers."""
    model.run(workers)
    model.check_end()
    return len(model.workers.tracker.replacements)


# --- workers --------------------------------------------------------------------------------------


@pytest.mark.slow
@SHARD_ROWS
def test_scattered_bad_rows_get_one_call_each(shard_rows: int) -> None:
    model = job(shard_rows, function=Function("a", rows([0, 19, 30, 59])), batch_size=1)
    assert (finish(model), len(model.called)) == (0, 60)


@SHARD_ROWS
@pytest.mark.parametrize(
    "settings", [{}, {"batch_size": 60}, {"attempts": 3}, {"concurrency": 3}], ids=str
)
@pytest.mark.slow
def test_a_row_that_breaks_its_worker_fails_alone(shard_rows: int, settings: Any) -> None:
    model = job(shard_rows, function=Function("a", poisons=rows([27])), **settings)
    assert finish(model, workers=1) <= 1 + (model.attempts or 1)
    finish(job(shard_rows, function=model.function, **settings), workers=2)


@pytest.mark.slow
@SHARD_ROWS
def test_a_sick_worker_is_replaced(shard_rows: int) -> None:
    model = job(shard_rows)
    model.run(until=lambda: len(model.called) > 15)
    model.break_worker()
    assert finish(model) == 1


@pytest.mark.slow
@SHARD_ROWS
def test_neighbouring_bad_rows_cost_few_workers(shard_rows: int) -> None:
    model = job(shard_rows, 120, function=Function("a", rows(range(10, 110))))
    assert finish(model) <= 9


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize(("shard_rows", "workers"), [(11_000, 1), (200, 8)])
def test_ten_thousand_bad_rows_cost_at_most_15_workers(
    shard_rows: int, workers: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.features.jobs.map_batches.model.MAX_STEPS", 200_000)
    function = Function("a", rows(range(500, 10_500)))
    model = job(shard_rows, 11_000, function=function, batch_size=128, part_s=1e6)
    assert finish(model, workers) <= 15


def test_give_up_starts_no_streak() -> None:
    assert finish(job(20, function=Function("a", gives_up=rows(range(10, 50))))) == 0


# --- outages --------------------------------------------------------------------------------------


@pytest.mark.slow
@SHARD_ROWS
def test_an_outage_of_the_api_fails_no_row_and_gets_few_calls(shard_rows: int) -> None:
    model = job(shard_rows)
    model.run(until=lambda: len(model.called) > 10)
    model.services.fail("api", 260.0)
    assert finish(model) <= 1 and model.services.refused < 44


@SHARD_ROWS
@pytest.mark.parametrize("bad", [range(60), range(10, 50), range(50, 60)], ids=str)
@pytest.mark.slow
def test_rows_that_look_like_an_outage_end_the_job(shard_rows: int, bad: range) -> None:
    model = job(shard_rows, function=Function("a", gets_500=rows(bad)), batch_size=1)
    finish(model)
    good = Counter(number for _, number in model.called if number not in bad)
    assert max(good.values(), default=1) == 1
    assert model.services.now < LAST_ROWS_S + (MAX_PROBE_S + 5) * len(bad)


@pytest.mark.slow
@SHARD_ROWS
@pytest.mark.parametrize("attempts", [1, 2, 3])
@pytest.mark.parametrize("bad", [[27], range(10, 50)], ids=str)
def test_attempts_limit_the_calls_that_may_have_had_an_effect(
    shard_rows: int, attempts: int, bad: Iterable[int]
) -> None:
    model = job(shard_rows, function=Function("a", gets_500=rows(bad)), attempts=attempts)
    finish(model)
    assert max(Counter(model.called).values()) == max(attempts, min(shard_rows, 2))


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [1, 8, 60])
@pytest.mark.parametrize("bad", [[27], [59], range(52, 60)], ids=str)
def test_by_default_six_calls_may_have_had_an_effect(batch_size: int, bad: Iterable[int]) -> None:
    finish(model := job(60, function=Function("a", gets_500=rows(bad)), batch_size=batch_size))
    assert max(Counter(model.called).values()) <= 6


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [1, 32, 256])
def test_six_calls_outlast_an_outage_and_batches_resume_after_it(
    batch_size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def error(_: MemoryCalls, batch: object) -> Raised | None:
        calls.append(batch)
        return Raised("502", "", symptom=Symptom.SERVICE) if model.services.now < 300 else None

    calls: list[object] = []
    monkeypatch.setattr(MemoryCalls, "_error", error)
    finish(model := job(256, 256, batch_size=batch_size))
    assert max(Counter(model.called).values()) <= 6 and len(calls) < 60 + 256 / batch_size


@pytest.mark.slow
@SHARD_ROWS
@pytest.mark.parametrize("attempts", [1, 3])
def test_a_new_worker_repeats_a_row_only_within_its_attempts(
    shard_rows: int, attempts: int
) -> None:
    function = Function("a", rows(range(10, 30)))
    assert finish(model := job(shard_rows, function=function, batch_size=1, attempts=attempts))
    assert {model.called.count(row) for row in function.raises} == {attempts}


def test_a_row_that_breaks_its_worker_is_retried_after_the_others() -> None:
    finish(job(60, function=Function("a", poisons=rows([27])), batch_size=1, attempts=2))


@pytest.mark.slow
@SHARD_ROWS
@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("poison", [[20, 23, 26], [25, 26, 27], [55, 57]], ids=str)
def test_a_last_attempt_waits_for_a_healthy_worker(
    shard_rows: int, workers: int, poison: list[int]
) -> None:
    function = Function("a", poisons=rows(poison))
    finish(model := job(shard_rows, function=function, batch_size=1, attempts=2), workers)
    assert max(Counter(model.called).values()) == 2


@pytest.mark.slow
@pytest.mark.parametrize("attempts", [2, 3, 6])
@pytest.mark.parametrize("raises", [[], [40, 50], range(35, 55)], ids=str)
def test_a_row_that_breaks_its_worker_fails_alone_after_its_batch_got_a_500(
    attempts: int, raises: Iterable[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, usual = iter([Raised("HTTPError", "", symptom=Symptom.SERVICE)]), MemoryCalls._error
    monkeypatch.setattr(MemoryCalls, "_error", lambda *call: next(first, None) or usual(*call))
    function = Function("a", rows(raises), poisons=rows([3]))
    finish(job(60, function=function, batch_size=32, attempts=attempts), workers=1)


def test_the_last_rows_fail_if_the_api_stays_down() -> None:
    model = job(6, 6, batch_size=1)
    model.services.fail("api", 2 * LAST_ROWS_S)
    model.run()
    assert len(model.failed_rows()) == 6


def test_a_stuck_call_does_not_reset_the_attempts_of_other_rows() -> None:
    function = Function("a", gets_500=rows([0]), hangs=rows([8]))
    finish(model := job(9, 9, function=function, attempts=2))
    assert model.called.count((ONE.path, 0)) == 2


def test_the_attempts_of_large_batches_fit_into_a_checkpoint() -> None:
    function = Function("a", gets_500=rows(range(2000)))
    model = job(2000, 2000, function=function, batch_size=500, attempts=5)
    model.run(until=lambda: model.saves > 0)
    (unit,) = model.cluster.units.values()
    assert unit.saved and len(msgspec.msgpack.encode(unit.saved)) < 500


@pytest.mark.slow
@pytest.mark.parametrize("service", ["input", "output"])
def test_an_outage_of_the_storage_at_any_step_repeats_no_call(service: str) -> None:
    def fail(model: Model, process: Process) -> None:
        model.services.fail(service, 90.0)
        finish(model)
        assert len(model.called) == ONE.size

    at_each_step(lambda: model_of(ONE, batch_size=1, concurrency=2, part_s=5.0), fail)


def test_a_worker_that_cannot_write_stops_computing() -> None:
    model = job(60, batch_size=1, part_s=3.0)
    model.run(until=lambda: len(model.called) == 1)
    model.services.fail("output", 90.0)
    model.run(until=lambda: model.services.now > 80)
    assert len(model.called) == 3


def test_a_batch_that_keeps_raising_retry_after_is_split() -> None:
    model = job(200, 200, function=Function("a", quota=60), batch_size=1024)
    finish(model)
    assert len(model.called) <= 1500


def test_an_exhausted_quota_does_not_split_every_batch() -> None:
    model = job(64, 64, function=Function("a", quota=0), batch_size=64)
    model.run(until=lambda: model.services.now > 300)
    before = len(model.called)
    model.run(until=lambda: model.services.now > 307)
    assert len(model.called) - before == 64  # in seven calls


# --- planted bugs ---------------------------------------------------------------------------------

_sick = partial(test_a_sick_worker_is_replaced, 20)
_poison = partial(test_a_row_that_breaks_its_worker_fails_alone, 60, {"batch_size": 60})
_last_attempt = partial(test_a_last_attempt_waits_for_a_healthy_worker, 60, 1, [55, 57])
_neighbours = partial(test_neighbouring_bad_rows_cost_few_workers, 60)
_outage = partial(test_an_outage_of_the_api_fails_no_row_and_gets_few_calls, 60)
_storage = test_an_outage_of_the_storage_at_any_step_repeats_no_call

# An edit of the shipped code, and a test that fails with it
BUGS: dict[str, tuple[Any, str, str, Callable[[], None]]] = {
    "a failure counts at once": (Streak.hold, "not self._may_be_worker(call)", "True", _sick),
    "a shard ends without its held rows": (
        ShardAttempt._compute,
        "if queue.held:",
        "if False:",
        partial(test_scattered_bad_rows_get_one_call_each, 20),
    ),
    "a broken worker gets a last attempt": (
        ShardAttempt._call_all,
        "self._queue.decline_next()",
        "False",
        _last_attempt,
    ),
    "a shard ends without its declined rows": (
        ShardAttempt._compute,
        "if queue.declined:",
        "if False:",
        _last_attempt,
    ),
    "a blamed failure costs another call": (
        CallQueue.resume,
        "self._count(attempt)",
        "self.tries[at] = 1",
        partial(test_scattered_bad_rows_get_one_call_each, 20),
    ),
    "a streak ends with its shard": (
        FailureTracker.take,
        "worker.length * ",
        "0 * ",
        partial(test_a_sick_worker_is_replaced, 1),
    ),
    "a sick worker stays": (FailureTracker._replace, "self._end_process(worker)", "pass", _sick),
    "the first row of a streak is not suspected": (
        attribution._is_trigger,
        "failure.is_first",
        "False",
        _poison,
    ),
    "all rows that fail twice are blamed": (
        attribution._is_trigger,
        "failure.is_first",
        "True",
        _poison,
    ),
    "the first batch of a streak stays whole": (Streak.batch_failed, "[*rows]", "[]", _poison),
    "the limit does not double": (
        FailureTracker._replace,
        "2 * self._limit",
        "self._limit",
        _neighbours,
    ),
    "bad rows are never confirmed": (
        FailureTracker._has_bad_rows,
        ">= needed",
        "< 0",
        _neighbours,
    ),
    "GiveUp starts a streak": (
        Streak._may_be_worker,
        "Symptom.ACCESS",
        "Symptom.ROW",
        test_give_up_starts_no_streak,
    ),
    "an outage is taken for bad rows": (Streak.free_retry, "if is_down:", "if False:", _outage),
    "probes do not back off": (Outage.back_off, "self.probes += 1", "pass", _outage),
    "probes repeat the failed rows": (
        ShardAttempt._probe,
        "own_rows(guidance.retries)",
        "own_rows(())",
        _outage,
    ),
    "the last probes never end": (
        Streak._gives_up,
        "guidance.gives_up",
        "False",
        test_the_last_rows_fail_if_the_api_stays_down,
    ),
    "a failed write drops the results": (
        ShardAttempt._retry_write,
        "streak.write_error = masked(str(error))",
        "raise",
        partial(_storage, "output"),
    ),
    "a failed read drops the results": (
        ShardAttempt.run,
        "self._suspend()",
        "pass",
        partial(_storage, "input"),
    ),
    "calls continue while writes fail": (
        ShardAttempt._retry_write,
        "streak.write_error = masked(str(error))",
        "if self._running: return None",
        test_a_worker_that_cannot_write_stops_computing,
    ),
    "RetryAfter splits no batch": (
        CallQueue.postponed,
        "+= 1",
        "+= 0",
        test_a_batch_that_keeps_raising_retry_after_is_split,
    ),
    "RetryAfter splits every batch": (
        CallQueue.postponed,
        " < self._split_size",
        "",
        test_an_exhausted_quota_does_not_split_every_batch,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_the_model_finds_a_planted_bug(name: str) -> None:
    assert_found(*BUGS[name])
