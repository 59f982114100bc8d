"""Simulated rounds run in other processes too, with the same results."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raycons.lab.grids import workers
from raycons.lab.grids.planning import plan_grid
from tests.lab.grids.protocols import Primary

GRID = {"rtt_ms": 20, "clients": [1, 2, 3], "seconds": 0.2, "backend": "simulated"}


def local_class() -> type:
    class Local(Primary):
        """It cannot be imported, like a class in a notebook."""

    return Local


def measure(find: Any, *, wait: bool) -> tuple[list[Any], int]:
    """The results, and how many came from workers; with `wait`, these take all rounds."""
    cases = plan_grid(GRID | {"protocol": ["raft", local_class()]}).cases

    async def run() -> tuple[list[Any], int]:
        queue = workers.RoundQueue([(0, planned) for planned in cases])
        async with queue.shared(find), asyncio.timeout(120):
            while wait and len(queue._results) < len(cases):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            remote = sum(result is not None for result in queue._results.values())
            return [(await queue.result(planned, 0)).figures for planned in cases], remote

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def no_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "ALONE_S", 0)


def alone() -> list[Any]:
    return measure(lambda: (workers.local_worker, 0), wait=False)[0]


@pytest.mark.usefixtures("processes")
def test_a_child_process_gives_the_same_results() -> None:
    assert measure(lambda: (workers.local_worker, 1), wait=True) == (alone(), 6)


@pytest.mark.usefixtures("ray_session")
def test_a_ray_cluster_gives_the_same_results() -> None:
    assert workers._available_workers()[0] is not workers.local_worker
    assert measure(workers._available_workers, wait=True) == (alone(), 6)


def test_without_ray_each_core_has_a_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ray.is_initialized", lambda: False)
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(workers, "cores", lambda: 8)
    monkeypatch.setattr(workers, "cpu_quota", lambda: 3.5)
    assert workers._available_workers() == (workers.local_worker, 3)


@pytest.mark.slow
@pytest.mark.parametrize("hangs", [False, True])
def test_the_sweep_repeats_the_rounds_of_a_broken_worker(hangs: bool) -> None:
    taken = []

    @contextlib.asynccontextmanager
    async def broken() -> AsyncIterator[workers.Worker]:
        async def call(pickled: bytes) -> bytes:
            taken.append(pickled)
            await asyncio.sleep(3600 * hangs)
            raise EOFError

        yield call

    assert measure(lambda: (broken, 2), wait=False)[0] == alone()
    assert taken
