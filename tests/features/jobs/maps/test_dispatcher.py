"""Each batch has its scheduler in one coordinator, and one that is not detached needs a waiter."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from raycons.features.jobs.maps.handle import AsyncJob, ResultOptions
from raycons.features.jobs.maps.progress import NO_WAITER
from raycons.features.jobs.maps.running import dispatcher as module
from raycons.features.jobs.maps.running.dispatcher import Dispatcher
from raycons.features.jobs.maps.running.jobs import coordinator_number
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.keys import WAITERS
from raycons.features.jobs.maps.storage.leased_keys import LeasedKey
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import add_inputs, in_memory_client, serialized_function


@pytest.fixture(autouse=True)
def _short_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "LOOK_S", 0.01)
    monkeypatch.setattr(module, "GRACE_S", 0.01)


class Noted:
    """A scheduler that notes its spec, by name, for as long as it runs."""

    def __init__(self, specs: dict[str, BatchSpec], spec: BatchSpec) -> None:
        self._specs, self._name = specs, spec.name
        self.update(spec)

    def update(self, spec: BatchSpec) -> None:
        self._specs[self._name] = spec

    async def run(self) -> None:
        try:
            await asyncio.Future()
        finally:
            del self._specs[self._name]


def dispatching(client: AsyncClient, job: str, running: Any) -> tuple[dict[str, BatchSpec], Any]:
    specs: dict[str, BatchSpec] = {}
    make: Any = lambda _, spec: Noted(specs, spec)  # noqa: E731
    return specs, asyncio.create_task(Dispatcher(client, job, make, running).run())


async def start(client: AsyncClient, name: str, **fields: Any) -> tuple[str, BatchSpec]:
    starting = BatchStarter(client, BatchSpec(name, 0, **fields), serialized_function(abs))
    await starting.begin()
    await add_inputs(starting, [1])
    return await starting.end()


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.002)


def test_the_clusters_coordinator_has_the_batches_that_no_other_has() -> None:
    async def scenario(client: AsyncClient) -> None:
        running = [0, coordinator_number("ray/2")]
        first, first_task = dispatching(client, "ray/1", running.copy)
        second, second_task = dispatching(client, "ray/2", None)
        jobs = {"own": "ray/1", "second": "ray/2", "ended": "ray/3", "released": ""}
        for name, job in jobs.items():
            await start(client, name, job=job)
        await until(lambda: "released" in first and second)
        assert ({*first}, {*second}) == ({"own", "ended", "released"}, {"second"})
        running.pop()
        await until(lambda: "second" in first)
        first_task.cancel()
        second_task.cancel()

    with in_memory_client() as client:
        client.run(scenario)


def test_a_later_program_takes_a_batch_only_if_that_interrupts_no_unit() -> None:
    async def scenario(client: AsyncClient) -> None:
        async def job_after(**fields: Any) -> str:
            return (await start(client, "a", **fields))[1].job

        assert await job_after(job="ray/1") == "ray/1"
        assert await job_after(job="ray/2") == "ray/1"
        assert await job_after(job="ray/3", source="mended") == "ray/3"
        assert await job_after(job="next ray/3", source="mended") == "next ray/3"

    with in_memory_client() as client:
        client.run(scenario)


def test_a_program_that_waited_before_the_batch_was_tied_counts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.01)

    async def scenario(client: AsyncClient) -> None:
        batch: AsyncJob[int] = AsyncJob(client, "", *await start(client, "a"), ResultOptions())
        waiting = asyncio.ensure_future(anext(aiter(batch)))
        await start(client, "a", is_detached=False)
        specs, task = dispatching(client, "", list)
        await until(lambda: specs and not specs["a"].paused)
        waiting.cancel()
        await until(lambda: specs["a"].paused)
        task.cancel()

    with in_memory_client() as client:
        client.run(scenario)


@pytest.mark.slow
def test_a_batch_that_is_not_detached_runs_while_any_program_waits() -> None:
    async def scenario(client: AsyncClient) -> None:
        specs, task = dispatching(client, "", list)
        id, _ = await start(client, "a", is_detached=False)
        await until(lambda: specs)
        assert specs["a"].paused == NO_WAITER
        one, two = LeasedKey(client, WAITERS, id), LeasedKey(client, WAITERS, id)
        await one.begin()
        await two.begin()
        await until(lambda: not specs["a"].paused)
        await one.end()
        await asyncio.sleep(10 * module.GRACE_S)
        assert not specs["a"].paused
        await client.end_claims()  # as if the cluster had been out of reach for long
        await until(lambda: specs["a"].paused)
        await until(lambda: not specs["a"].paused)
        await two.end()
        await until(lambda: specs["a"].paused)
        task.cancel()

    with in_memory_client() as client:
        client.run(scenario)
