"""The locks, limiters and items of a blocking handle, in `async with` blocks on any event loop."""

import asyncio
from collections.abc import Iterator

import pytest

from raycons import errors
from raycons.features.api.blocking import Cluster
from raycons.features.locks.any_loop import AnyLoopLock
from raycons.runtime.client.background import background
from raycons.runtime.state_machines.contract import VERSION
from tests.features.api.test_dropped_handles import handle_on, opened
from tests.runtime.client import cluster as fakes
from tests.waiting import eventually

SOON_S = 20.0


@pytest.fixture
def members() -> fakes.Cluster:
    members = fakes.Cluster()
    members.version = VERSION
    return members


@pytest.fixture
def cluster(members: fakes.Cluster) -> Iterator[Cluster]:
    with handle_on(members) as cluster:
        yield cluster


def test_a_lock_is_held_across_an_await_on_one_loop_after_another(cluster: Cluster) -> None:
    lock, kv = cluster.lock("one"), cluster.kv()

    async def main() -> None:
        async with lock:
            await asyncio.sleep(0)
            kv.put("a", b"1", holding=lock)
        assert not lock.locked()

    for _ in range(2):
        asyncio.run(main())


@pytest.mark.slow
def test_a_coroutine_waits_without_blocking_and_a_cancelled_one_leaves(cluster: Cluster) -> None:
    lock = cluster.lock("one")

    async def wait() -> None:
        async with lock:
            pytest.fail("two hold it")

    async def main() -> None:
        async with lock:
            waiting = asyncio.create_task(wait())
            await asyncio.to_thread(eventually, lambda: len(lock.claimants()) == 2)
            waiting.cancel()
            await asyncio.to_thread(eventually, lambda: len(lock.claimants()) == 1)

    asyncio.run(main())
    assert not lock.claimants()


def test_a_lock_for_any_loop_reports_a_loss_on_the_loop_of_its_holder(cluster: Cluster) -> None:
    loops: list[object] = []
    lock = AnyLoopLock(
        lambda lose: cluster.lock("one", on_lost=lose),
        lambda _: loops.append(asyncio.get_running_loop()),
    )
    with lock:
        assert lock.token

    async def main() -> None:
        assert await lock.acquire()
        await asyncio.to_thread(cluster._client.run, lambda client: client.end_claims())
        await asyncio.wait_for(lock.lost.wait(), SOON_S)
        assert loops == [asyncio.get_running_loop()]

    asyncio.run(main())


def test_a_limiter_lets_other_coroutines_run_while_it_waits(cluster: Cluster) -> None:
    async def take() -> None:
        async with cluster.limiter("llm", 1, per=3600):
            pass

    async def main() -> None:
        await take()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(take(), 0.05)

    asyncio.run(main())


def test_a_limiter_refuses_to_block_its_own_loop(members: fakes.Cluster) -> None:
    async def main() -> None:
        async with await opened(members) as cluster:
            with pytest.raises(errors.BadArgument, match="async with"), cluster.limiter("llm", 1):
                pass

    background().run(main())


def test_items_are_done_or_return_with_the_error_of_their_block(cluster: Cluster) -> None:
    queue = cluster.queue("jobs", attempts=1)
    queue.put_all(["good", "bad", "many", "more"])

    async def main() -> None:
        async with queue.take():
            pass
        with pytest.raises(ZeroDivisionError):
            async with queue.take():
                raise ZeroDivisionError
        async with queue.take_many(2) as items:
            assert len(items) == 2

    asyncio.run(main())
    (left,) = queue.items()
    (failed,) = queue.failed()
    assert left.value == failed.value == "bad"
    assert "ZeroDivisionError" in failed.error
