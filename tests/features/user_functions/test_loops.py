"""The units of an `async def` share one event loop, also if several threads run them."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from raycons.features.user_functions.loops import SharedEventLoop


def test_coroutines_of_several_threads_run_concurrently_on_one_loop() -> None:
    shared, barrier = SharedEventLoop(), asyncio.Barrier(8)

    async def meet(number: int) -> tuple[int, object]:
        await asyncio.wait_for(barrier.wait(), 20)
        await asyncio.sleep(0.001 * (number % 8))  # so that the loop changes its thread
        return number, asyncio.get_running_loop()

    with ThreadPoolExecutor(8) as threads:
        found = [*threads.map(lambda number: shared.run(meet(number)), range(80))]
    assert [number for number, _ in found] == [*range(80)]
    assert len({loop for _, loop in found}) == 1


def test_the_loop_outlasts_a_unit_that_exits() -> None:
    async def leave() -> None:
        raise SystemExit(2)

    shared = SharedEventLoop()
    with pytest.raises(SystemExit):
        shared.run(leave())
    assert shared.run(asyncio.sleep(0, "next")) == "next"


def test_its_own_thread_outlasts_a_task_that_exits() -> None:
    async def leave() -> None:
        raise SystemExit(2)

    async def call() -> None:
        await asyncio.create_task(leave())

    with closing(SharedEventLoop()) as shared:
        assert isinstance(shared.begin(call()).result(20).error, SystemExit)
        assert shared.begin(asyncio.sleep(0, "next")).result(20).unpacked() == "next"
