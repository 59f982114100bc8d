"""Units that use raycons themselves: the handles of their program, waits, and nested maps."""

import asyncio
import ctypes
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import ray

import raycons
from raycons import aio
from raycons.features.api.blocking import Cluster
from tests.waiting import eventually

DEADLINE_S = 180.0
HOUR = 3600.0


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("inside")
    with raycons.start("inside", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("inside", destroy=True, path=root)


@contextmanager
def one_free_cpu() -> Iterator[None]:
    group = ray.util.placement_group([{"CPU": ray.cluster_resources()["CPU"] - 1}])
    try:
        assert group.wait(DEADLINE_S)
        yield
    finally:
        ray.util.remove_placement_group(group)


@pytest.mark.long
def test_what_the_program_has_made_serves_in_every_kind_of_unit(cluster: Cluster) -> None:
    def parts_of(handle: Any) -> tuple[Any, ...]:
        locks = handle.lock("one"), handle.semaphore("few", 2), handle.rwlock("rw").write()
        return handle, handle.limiter("wide", 10**6), *locks, handle.election("boss")

    async def main() -> None:
        async with await aio.connect(cluster.name) as handle:
            parts = *parts_of(cluster), *parts_of(handle)
            # Both faces have the same names, so one block takes only those of one.
            faces, kv, queue = (parts[:6], parts[6:]), handle.kv(), handle.queue("inside")

            async def use(number: int) -> int:
                own, limiter, lock, semaphore, writer, election = faces[number % 2]
                async with own, limiter, lock, semaphore, writer, election, own.lock("own"):
                    await kv.put("last", b"", holding=lock)
                    await queue.put(number)
                return number

            def plain(number: int) -> int:
                own, limiter, lock, semaphore, writer, election = faces[number % 2]
                with own, limiter, lock, semaphore, writer, election, own.lock("own"):
                    asyncio.run(kv.put("last", b"", holding=lock))
                return asyncio.run(use(number))

            class Keeping:
                def __init__(self) -> None:
                    self.kv, self.lock = handle.kv(), handle.lock("kept")

                async def __call__(self, number: int) -> int:
                    async with self.lock:
                        await self.kv.put("last", b"", holding=self.lock)
                    return await use(number)

            kinds = (use, 1), (plain, 1), (plain, 3), (Keeping, 3)
            for at, (function, concurrency) in enumerate(kinds):
                options: Any = {"parallel": 1, "concurrency": concurrency, "timeout": DEADLINE_S}
                batch = await handle.map(f"faces/{at}", function, range(8), **options)
                assert [each async for each in batch] == [*range(8)]
            assert (await queue.length()).free == 8 * len(kinds)

    asyncio.run(main())


def test_a_unit_keeps_a_handle_of_its_own_and_waits_for_permits_off_the_clock(
    cluster: Cluster,
) -> None:
    name, slow = cluster.name, cluster.limiter("slow", 10, per=3.0)

    class Ask:
        connecting: Any = None

        async def __call__(self, number: int) -> int:
            self.connecting = self.connecting or asyncio.ensure_future(aio.connect(name))
            async with slow:  # the last ten wait for longer than `at_most`
                own = await asyncio.shield(self.connecting)
            async with own.limiter("wide", 10**6):
                await own.kv().put("own", b"")
            return number

    options: Any = {"concurrency": 30, "at_most": 5, "timeout": DEADLINE_S}
    assert [*cluster.map("own", Ask, range(30), **options)] == [*range(30)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["function", "coroutine", "thread", "class", "concurrency"])
def test_maps_nest_although_the_outer_one_takes_all_cpus(cluster: Cluster, kind: str) -> None:
    def function(count: int) -> int:
        return sum(cluster.map(f"{kind}/{count}", abs, range(count)))

    async def coroutine(count: int) -> int:
        async with await aio.connect(cluster.name) as own:
            return sum([each async for each in await own.map(f"{kind}/{count}", abs, range(count))])

    async def thread(count: int) -> int:
        return await asyncio.to_thread(function, count)

    def middle(count: int) -> int:
        return sum(cluster.map(f"middle/{count}", function, [count], concurrency=2))

    class Class:
        def __call__(self, count: int) -> int:
            return function(count)

    plain = {"function": function, "coroutine": coroutine, "thread": thread, "class": Class}
    outer: Any = plain.get(kind, middle)
    options: Any = {"concurrency": 2} if kind == "concurrency" else {}
    with one_free_cpu():
        assert [*cluster.map(kind, outer, [4], timeout=DEADLINE_S, **options)] == [6]


def test_a_unit_has_no_cpu_while_it_waits_for_a_lock_an_item_or_a_ticket(cluster: Cluster) -> None:
    lock, queue = cluster.lock("gate"), cluster.queue("gate")
    ticket = cluster.queue("answers").put("question")

    def wait(_: int) -> object:
        async def enter() -> None:
            async with lock:
                cluster.kv().put("stage", b"item")

        cluster.kv().put("stage", b"lock")
        asyncio.run(enter())
        queue.take().done()
        cluster.kv().put("stage", b"ticket")
        return ticket.result()

    def until_free(stage: bytes) -> None:
        eventually(lambda: cluster.kv().get("stage") == stage)
        assert ray.get(ray.remote(lambda: True).remote(), timeout=DEADLINE_S)

    with one_free_cpu():
        with lock:
            batch = cluster.map("waits", wait, [0], timeout=DEADLINE_S)
            until_free(b"lock")
        until_free(b"item")
        queue.put(None)
        until_free(b"ticket")
        cluster.queue("answers").take().done("answer")
        assert [*batch] == ["answer"]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_cancel_returns_the_permits_in_stock(cluster: Cluster, concurrency: int) -> None:
    name = f"daily/{concurrency}"
    limiter = cluster.limiter(name, 10**9, per=HOUR)

    def ask(_: int) -> None:
        ends_at = time.monotonic() + DEADLINE_S
        while time.monotonic() < ends_at:
            limiter.take(1000)
            cluster.kv().add(name)

    def counted() -> int:
        return cluster.limit_stats(name, 1).limits[0].used // 1000

    def used() -> int:
        return cluster.kv().add(name, 0)

    batch = cluster.map(name, ask, [0], concurrency=concurrency)
    eventually(lambda: used() > 100 and counted() > used() + 20)
    (unit,) = eventually(batch.running)
    batch.cancel()
    eventually(lambda: not is_alive(unit.pid))
    assert used() <= counted() <= used() + 2


def is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def test_running_names_the_run_of_a_unit_that_holds_the_gil(cluster: Cluster) -> None:
    def hold(_: str) -> None:
        ctypes.PyDLL(None).sleep(int(DEADLINE_S))

    batch = cluster.map("gil", hold, ["stuck"])
    try:
        (unit,) = eventually(batch.running)
        assert unit.input == "stuck"
        assert is_alive(unit.pid)
    finally:
        batch.cancel()
