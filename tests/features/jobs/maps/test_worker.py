"""How a worker calls the user's function: with lists, side by side, and with checkpoints."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import numpy as np
import pytest
import uvloop

import raycons
from raycons import aio
from raycons.features.jobs.maps.core.bitmaps import range_bitmap
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.running_units import running_units
from raycons.features.jobs.maps.storage.outcomes import describe_failure
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.user_functions.deadlines import frames_of_task, timeout_error
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.serialization.pickles import loads
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, results, run_all

DEADLINE_S = 20.0

seen: list[Any] = []  # workers find this module in this process
gate = threading.Event()


@pytest.fixture
def client() -> Iterator[BlockingClient]:
    seen.clear()
    gate.clear()
    with in_memory_client() as client:
        yield client


def mapped(client: BlockingClient, function: Any, total: int, **options: Any) -> list[Any]:
    id = create_batch(client, "a", function, range(total), **options)
    run_all(client, id, total)
    return results(client, id)


def doubled(numbers: list[int]) -> Any:
    seen.append(numbers)
    if 5 in numbers:
        raise KeyError(5)
    return 2 * np.array(numbers)


def test_a_list_that_raises_is_halved_until_the_bad_input_is_alone(client: BlockingClient) -> None:
    found = mapped(client, doubled, 8, batch_size=8)
    assert isinstance(found.pop(5), KeyError)
    assert found == [0, 2, 4, 6, 8, 12, 14]
    assert seen == [[*range(8)], [0, 1, 2, 3], [4, 5, 6, 7], [4, 5], [4], [5], [6, 7]]


def vectors(numbers: list[int]) -> Any:
    return np.outer(numbers, np.ones(4, "float32"))


def test_the_rows_of_an_array_are_pickled_in_one_pass(client: BlockingClient) -> None:
    with mock.patch("raycons.features.jobs.maps.running.lanes.dumps", side_effect=AssertionError):
        found = mapped(client, vectors, 8, batch_size=3)
    np.testing.assert_array_equal(found, vectors([*range(8)]), strict=True)


def test_a_function_gets_lists_although_an_earlier_release_has_dropped_the_size(
    client: BlockingClient,
) -> None:
    id = create_batch(client, "a", doubled, range(2), batch_size=8)
    client.run(
        lambda it: BatchRecords(it, id).update_spec(
            lambda now: msgspec.structs.replace(now, batch_size=0)
        )
    )
    run_all(client, id, 2)
    assert seen == [[0], [1]]


@pytest.mark.parametrize(
    ("function", "words"),
    [
        (lambda numbers: [], "it returned 0 for 1"),
        (lambda numbers: [0, *numbers], "it returned 2 for 1"),
        (lambda numbers: [numbers, numbers], "it returned 2 for 1"),  # a half would fit
        (lambda numbers: (numbers, numbers), "it returned a tuple"),
        (lambda numbers: None, "it returned a NoneType"),
        (lambda numbers: "x" * len(numbers), "it returned a str"),
        (dict.fromkeys, "it returned a dict"),
        (np.sum, "it returned a int64"),
    ],
)
def test_a_call_needs_one_result_for_each_input(
    client: BlockingClient, function: Callable[[Any], Any], words: str
) -> None:
    for error in mapped(client, function, 4, batch_size=4, attempts=3):
        assert isinstance(error, raycons.GiveUp)
        assert "with batch_size" in str(error) and words in str(error)


def test_an_input_that_a_call_leaves_out_fails_alone(client: BlockingClient) -> None:
    found = mapped(client, lambda numbers: [n for n in numbers if n != 2], 4, batch_size=4)
    assert isinstance(found.pop(2), raycons.GiveUp)
    assert found == [0, 1, 3]


def hopeless_or_limited(number: int) -> int:
    seen.append((number, raycons.current_unit().attempt))
    if number == 0:
        raise raycons.GiveUp("no such page")
    raise raycons.RetryAfter(7)


def test_give_up_ends_the_attempts_and_retry_after_costs_none(client: BlockingClient) -> None:
    id = create_batch(client, "a", hopeless_or_limited, range(2), attempts=5)
    report = BatchWorker(client, id).execute(Run(1, 0, 0b11, {1: 4}))
    assert (report.recorded, report.raised, seen) == (0b01, 0b10, [(0, 1), (1, 5)])
    _, status = client.run(lambda it: BatchRecords(it, id).runs.status(1))
    assert status is not None and status.postponed == {1: 7.0}


class Counted:
    """Returns the most calls that ran at once, when three have met."""

    def __init__(self) -> None:
        self.running: set[int] = set()
        self.barrier = threading.Barrier(3, timeout=DEADLINE_S)

    def __call__(self, number: int) -> int:
        self.running.add(number)
        self.barrier.wait()
        count = len(self.running)
        self.barrier.wait()
        self.running.remove(number)
        return count


class AsyncCounted:
    """The same with coroutines, whose barrier works on one loop only."""

    def __init__(self) -> None:
        self.running: set[int] = set()
        self.barrier = asyncio.Barrier(3)

    async def __call__(self, number: int) -> int:
        self.running.add(number)
        await asyncio.wait_for(self.barrier.wait(), DEADLINE_S)
        count = len(self.running)
        await asyncio.wait_for(self.barrier.wait(), DEADLINE_S)
        self.running.remove(number)
        return count


@pytest.mark.parametrize("kind", [Counted, AsyncCounted])
def test_the_runs_of_a_worker_share_its_concurrency(client: BlockingClient, kind: Any) -> None:
    id = create_batch(client, "a", kind, range(12), concurrency=3)
    runs = [Run(n, 0, range_bitmap(3 * n, 3 * n + 3), {}) for n in range(4)]
    worker = BatchWorker(client, id)
    with ThreadPoolExecutor(2) as threads:
        [*threads.map(worker.execute, runs)]
    assert results(client, id) == [3] * 12


async def hangs(number: int) -> int:
    try:
        await asyncio.sleep(3600 if number == 1 else 0)
    finally:
        seen.append(number)
    return number


@pytest.mark.slow
@pytest.mark.parametrize("function", [hangs, lambda number: hangs(number)])  # noqa: PLW0108
def test_an_overdue_coroutine_is_cancelled(client: BlockingClient, function: Any) -> None:
    first, error, last = mapped(client, function, 3, at_most_s=0.3, attempts=2)
    assert (first, last, sorted(seen)) == (0, 2, [0, 1, 1, 2])
    assert isinstance(error, TimeoutError)
    assert f"at_most=0.3 s, in hangs at {__file__}:" in str(error)
    assert "await asyncio.sleep(3600" in describe_failure(error)[1]


def test_the_place_of_a_coroutine_that_blocks_its_loop_is_found() -> None:
    blocked: Future[asyncio.Task[Any] | None] = Future()

    async def blocks() -> None:
        blocked.set_result(asyncio.current_task())
        gate.wait(DEADLINE_S)

    gate.clear()
    with ThreadPoolExecutor(1) as threads:
        threads.submit(uvloop.run, blocks())  # the loop of Ray's workers
        task = blocked.result(DEADLINE_S)
        assert task is not None
        error = timeout_error(1.0, frames_of_task(task))
        gate.set()
    assert f"in blocks at {__file__}:" in str(error)


def waits(number: int) -> int:
    if number == 2:
        gate.wait(DEADLINE_S)
    return number


@pytest.mark.slow
def test_while_a_unit_hangs_the_others_are_stored_and_it_is_visible(client: BlockingClient) -> None:
    id = create_batch(client, "a", waits, range(5))

    async def look(it: Any) -> Any:
        records = BatchRecords(it, id)
        async with asyncio.timeout(DEADLINE_S):
            while not ((status := (await records.runs.status(1))[1]) and status.given_back):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        found = await running_units(records, UnitSelection([(0, 5)]))
        return [each._replace(input=loads(each.input)) for each in found]

    with ThreadPoolExecutor(1) as threads:
        report = threads.submit(BatchWorker(client, id).execute, Run(1, 0, range_bitmap(0, 5), {}))
        (unit,) = client.run(look)
        assert results(client, id) == [0, 1]
        gate.set()
    assert unit[:3] == (2, 2, 1) and unit.age_s > 1
    assert report.result().recorded == 0b111


def trains(number: int) -> Any:
    unit = raycons.current_unit()
    seen.append((unit.number, unit.attempt, unit.checkpoint))
    unit.save({"epoch": unit.attempt})
    with pytest.raises(raycons.ValueTooLarge, match="write it to a file"):
        unit.save(bytes(2 << 20))
    if unit.attempt < 3:
        raise ConnectionError
    return unit.checkpoint


async def trains_async(number: int) -> Any:
    unit = aio.current_unit()
    seen.append((unit.number, unit.attempt, unit.checkpoint))
    await unit.save({"epoch": unit.attempt})
    if unit.attempt < 3:
        raise ConnectionError
    return unit.checkpoint


@pytest.mark.parametrize("function", [trains, trains_async])
def test_the_next_attempt_has_the_checkpoint_and_the_result_ends_it(
    client: BlockingClient, function: Any
) -> None:
    id = create_batch(client, "a", function, [Path("input")], attempts=3)
    run_all(client, id, 1)
    assert results(client, id) == [{"epoch": 3}]
    assert seen == [(0, 1, None), (0, 2, {"epoch": 1}), (0, 3, {"epoch": 2})]
    assert client.run(lambda it: BatchRecords(it, id).checkpoints.get(0)) == (0, None)


def test_only_a_single_unit_has_a_current_unit(client: BlockingClient) -> None:
    (error,) = mapped(client, lambda numbers: raycons.current_unit(), 1, batch_size=2)
    assert "cannot be used with batch_size" in str(error)
    with pytest.raises(raycons.BadArgument, match=r"only in the function of a cluster\.map"):
        raycons.current_unit()


class WithSession:
    def __init__(self, get_loop: str) -> None:
        self.loop = getattr(asyncio, get_loop)()

    async def __call__(self, number: int) -> bool:
        return self.loop is asyncio.get_running_loop()


@pytest.mark.parametrize("get_loop", ["get_running_loop", "get_event_loop"])
def test_an_instance_is_made_on_the_loop_of_its_calls(
    client: BlockingClient, get_loop: str
) -> None:
    with ThreadPoolExecutor() as thread:  # as in an actor with `concurrency`
        found = thread.submit(mapped, client, partial(WithSession, get_loop), 3, concurrency=2)
    assert found.result() == [True] * 3


async def blocks_for_a_while(number: int) -> int:
    if number == 2:
        time.sleep(1.0)  # noqa: ASYNC251
    for _ in range(10 * (number != 2)):
        await asyncio.sleep(0)
    return number


@pytest.mark.slow
def test_coroutines_that_another_one_has_held_up_lose_no_attempt(client: BlockingClient) -> None:
    id = create_batch(client, "a", blocks_for_a_while, range(3), concurrency=3, at_most_s=0.8)
    with mock.patch(
        "raycons.features.jobs.maps.running.watchdog.Watchdog.look"
    ):  # it ends the process
        BatchWorker(client, id).execute(Run(1, 0, 0b111, {}))
    assert results(client, id) == [0, 1, 2]


async def meets_in_a_thread(number: int) -> None:
    await asyncio.to_thread(seen[0].wait)


def test_threads_that_hang_leave_others_for_later_coroutines(client: BlockingClient) -> None:
    seen.append(threading.Barrier(40, timeout=DEADLINE_S))  # more than asyncio has by default
    id = create_batch(client, "a", meets_in_a_thread, range(40), concurrency=40)
    BatchWorker(client, id).execute(Run(1, 0, range_bitmap(0, 40), {}))
    assert results(client, id) == [None] * 40
