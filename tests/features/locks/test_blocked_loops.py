"""A blocking lock that a coroutine holds across an `await` freezes its event loop: a warning."""

import asyncio
import warnings
from collections.abc import Callable

import pytest

from raycons.features.locks.blocking import Lock
from raycons.features.locks.handles import lock_claim_request
from tests.runtime.client.test_interrupts import LocalCluster


def entered(lock: Lock) -> Callable[[], object]:
    lock.__enter__()
    return lambda: lock.__exit__(None, None, None)


def acquired(lock: Lock) -> Callable[[], object]:
    assert lock.acquire()
    return lock.release


@pytest.mark.slow
@pytest.mark.parametrize("take", [entered, acquired])
def test_blocking_on_a_lock_that_another_coroutine_holds_gives_a_warning(
    take: Callable[[Lock], Callable[[], object]],
) -> None:
    local_cluster = LocalCluster()

    async def wait(lock: Lock) -> None:
        with pytest.warns(RuntimeWarning, match=r"'lock 1'.*across an await.*raycons\.aio"):
            assert not lock.acquire(timeout=0.01)
        assert not lock.acquire(blocking=False)  # this does not wait

    async def main() -> None:
        lock = local_cluster.lock()
        give_back = take(lock)
        await asyncio.create_task(wait(lock))
        give_back()
        await asyncio.create_task(asyncio.to_thread(enter_and_leave, local_cluster))
        enter_and_leave(local_cluster)

    with warnings.catch_warnings():
        warnings.simplefilter("error")
        asyncio.run(main())
        enter_and_leave(local_cluster)
    local_cluster.client.close()


def two_locks(local_cluster: LocalCluster) -> list[Lock]:
    return [local_cluster.lock(), local_cluster.lock()]


def two_seats(local_cluster: LocalCluster) -> list[Lock]:
    return [
        Lock(local_cluster.client, "a", lock_claim_request("semaphore", "a", 1, 2, None), None)
        for _ in range(2)
    ]


@pytest.mark.parametrize("two", [two_locks, two_seats])
def test_taking_a_free_lock_gives_no_warning(two: Callable[[LocalCluster], list[Lock]]) -> None:
    local_cluster = LocalCluster()

    async def main() -> None:
        first, second = two(local_cluster)
        with first:
            await asyncio.create_task(take(second))

    async def take(lock: Lock) -> None:
        with lock:
            pass

    with warnings.catch_warnings():
        warnings.simplefilter("error")
        asyncio.run(main())
    local_cluster.client.close()


def enter_and_leave(local_cluster: LocalCluster) -> None:
    with local_cluster.lock():
        pass
