"""Attempts that will be tried again are visible, and so is a batch in which nothing succeeds."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from raycons.errors import GiveUp, RetryAfter
from raycons.features.jobs.maps.bar import format_progress
from raycons.features.jobs.maps.core import retries
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.retries import (
    STALL_S,
    RetryCounts,
    RetryTracker,
    count_retries,
)
from raycons.features.jobs.maps.progress import Progress, progress_of
from raycons.features.jobs.maps.running import scheduler
from raycons.features.jobs.maps.running.contract import WorkerDied
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.util.error_groups import group_id
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client
from tests.features.jobs.maps.test_scheduler import Threads


def failing_at(*times: float) -> RetryTracker:
    tracker, counts = RetryTracker(0.0), RetryCounts()
    for now in times:
        before = {**counts}
        count_retries(counts, f"KeyError: {now}")
        tracker.retried(before, counts, now)
        tracker.retried(counts, counts, now)  # the next status repeats it
    return tracker


def test_a_batch_stalls_after_a_while_of_retries_and_until_a_success() -> None:
    tracker = failing_at(100.0, 101.0, 110.0)
    assert [each.count for each in tracker.groups(110.0)] == [3]
    assert not tracker.stall(100.0 + STALL_S - 1, None, "")
    assert "KeyError: 100.0" in tracker.stall(100.0 + STALL_S, 0.1, "")
    assert "KeyError: 100.0" in tracker.stall(4000.0, None, "")  # as after RetryAfter(7200)
    tracker.succeeded(4001.0)
    assert not tracker.stall(5000.0, None, "")


def test_long_errors_of_several_workers_are_one_group_with_the_id_of_their_failures() -> None:
    tracker = RetryTracker(0.0)
    errors = [f"ValueError: prompt {number} is too long: {'word ' * 45}" for number in (1, 1000)]
    for error in errors:
        count_retries(counts := RetryCounts(), error)
        tracker.retried({}, counts, 1.0)
    assert [(each.id, each.count) for each in tracker.groups(1.0)] == [(group_id(errors[0]), 2)]


def test_slow_units_beside_a_failing_one_are_no_stall_but_slow_failures_are() -> None:
    assert not failing_at(1.0).stall(600.0, 0.1, "")  # its next attempt has begun
    assert not failing_at(1.0, 200.0, 400.0).stall(401.0, 400.0, "")
    assert failing_at(60.0, 120.0, 180.0, 240.0).stall(299.0, 59.0, "")


def test_a_limiter_is_named_only_while_nothing_succeeds() -> None:
    tracker = RetryTracker(0.0)
    assert "limiter 'api'" in tracker.stall(STALL_S, STALL_S, "api")
    tracker.succeeded(20.0)
    assert not tracker.stall(21.0, 21.0, "api")


def only_failures(number: int) -> None:
    raise GiveUp if number == 0 else KeyError(number) if number < 3 else RetryAfter(3600)


def one_retry_and_final_failures(number: int) -> None:
    raise GiveUp if number else RetryAfter(3600)


def one_failure(number: int) -> None:
    if number == 9:
        raise KeyError(number)


class Dying(Threads):
    """Its first two workers die before they make a call."""

    deaths = 0

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        self.deaths += 1
        if self.deaths > 2:
            await asyncio.Event().wait()
        raise WorkerDied(f"process {run.number} has ended")


def progress_when(
    function: Callable[[int], Any], is_met: Callable[[Progress], Any], kind: type[Threads] = Threads
) -> Progress:
    async def story(client: AsyncClient) -> Progress:
        records = BatchRecords(client, id)
        _, spec = await records.read_spec()
        task = asyncio.create_task(scheduler.BatchScheduler(client, id, spec, executor).run())
        try:
            async with asyncio.timeout(30):
                while not is_met(found := await progress_of(records, UnitSelection([(0, 10)]))):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            return found
        finally:
            task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "a", function, range(10), attempts=2, delay_s=3600.0)
        executor = kind(client, id, lambda: None)
        return client.run(story)


@pytest.fixture(autouse=True)
def prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "POLL_S", 0.02)


def test_while_everything_fails_the_progress_has_the_errors_and_no_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(retries, "STALL_S", 3600.0)
    found = progress_when(only_failures, lambda now: now.retries == 9 and now.failed)
    assert [(each.count, each.error[:8]) for each in found.retry_errors] == [
        (7, "RetryAft"),
        (2, "KeyError"),
    ]
    assert format_progress(found) == (
        "0 of 10, 1 failed, 9 retried in the last minute, mostly due to RetryAfter: 3600.0"
    )
    monkeypatch.setattr(retries, "STALL_S", 0.0)
    found = progress_when(only_failures, lambda now: now.retries == 9 and now.trouble)
    assert found.trouble == "all attempts are failing, most of them with RetryAfter: 3600.0"


def test_a_quick_run_of_final_failures_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    successes: list[float] = []
    monkeypatch.setattr(retries.RetryTracker, "succeeded", lambda _, now: successes.append(now))
    progress_when(one_retry_and_final_failures, lambda now: now.failed == 9 and now.retries)
    assert not successes


def test_the_deaths_of_workers_count_as_attempts() -> None:
    (group,) = progress_when(abs, lambda now: now.retries == 2, Dying).retry_errors
    assert group.error.startswith("WorkerDied: process")


def test_a_retry_among_successes_leaves_the_remaining_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retries, "STALL_S", 3600.0)
    assert progress_when(one_failure, lambda now: now.retries and now.left_s).retries == 1
