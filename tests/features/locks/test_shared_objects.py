"""Threads and tasks that share a lock object each mean their own acquisition."""

import asyncio
import gc
import queue
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from typing import Any

import pytest

from raycons.errors import LockLost, NotHeld, OutcomeUnknown
from raycons.features.api.blocking import Cluster
from raycons.features.locks.any_loop import AnyLoopLock
from raycons.features.locks.blocking import Lock
from raycons.features.locks.handles import AsyncLock
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.coordination import RevokeLease
from tests.features.api.test_dropped_handles import handle_on
from tests.features.locks.test_locks import LocalCluster, on_a_loop
from tests.runtime.client import cluster as fakes
from tests.runtime.client.test_claim_session import Client

SOON_S = 20.0

InThread = Callable[[Callable[[], Any]], Any]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    members = fakes.Cluster()
    members.version = VERSION
    with handle_on(members) as cluster:
        yield cluster


@pytest.fixture
def in_other_thread() -> Iterator[InThread]:
    """Makes calls in one thread, which lives as long as the test."""
    with ThreadPoolExecutor(1) as thread:
        yield lambda call: thread.submit(call).result(SOON_S)


def lose(cluster: Cluster, name: str = "one") -> None:
    """End the lease of this client's locks, and have another holder take the lock meanwhile."""

    async def end(client: Any) -> None:
        lease = client.coordinator.claim_session.lease_claims.lease
        client.coordinator.leases.mark_lost(lease, "its lease has ended")
        await client.submit(RevokeLease(lease.id))

    cluster._client.run(end)
    with cluster.lock(name):
        pass


@pytest.mark.slow
def test_a_thread_that_lost_the_lock_cannot_use_the_next_claim(
    cluster: Cluster, in_other_thread: InThread
) -> None:
    lock, kv = cluster.lock("one"), cluster.kv()
    lock.acquire()
    lose(cluster)
    in_other_thread(lock.acquire)
    assert lock.lost.is_set() and not in_other_thread(lambda: lock.lost).is_set()
    for use in (
        lambda: lock.token,
        lambda: kv.put("a", b"stale", holding=lock),
        lambda: kv.delete_range(prefix="a", holding=lock),
        lambda: kv.txn().then(kv.op.put("a", b"stale")).commit(holding=lock),
        lock.release,
    ):
        with pytest.raises(LockLost, match="'one' was lost"):
            use()
    assert kv.get("a") is None
    in_other_thread(lambda: kv.put("a", b"1", holding=lock))
    in_other_thread(lock.release)
    assert not lock.locked()


def test_a_block_that_lost_the_lock_leaves_it_to_the_next_thread(
    cluster: Cluster, in_other_thread: InThread
) -> None:
    lock = cluster.lock("one")

    def work() -> None:
        with lock:
            lose(cluster)
            in_other_thread(lock.acquire)
            cluster.kv().put("a", b"stale", holding=lock)

    with pytest.raises(LockLost):
        work()
    assert cluster.kv().get("a") is None
    lock.release()  # for the other thread, now that this one has no claim
    assert not lock.locked()


def test_one_thread_acquires_and_another_writes_and_releases(
    cluster: Cluster, in_other_thread: InThread
) -> None:
    lock = cluster.lock("one")
    lock.acquire()
    lose(cluster)
    with pytest.raises(LockLost):
        in_other_thread(lock.release)
    for acquire, release in (
        (lambda: in_other_thread(lock.acquire), lock.release),
        (lock.acquire, lambda: in_other_thread(lock.release)),
    ):
        acquire()
        assert in_other_thread(lambda: lock.token) == lock.token
        in_other_thread(lambda: cluster.kv().put("a", b"1", holding=lock))
        release()
        assert not lock.locked()


def test_a_thread_acquires_a_lost_lock_again_without_a_release(cluster: Cluster) -> None:
    lock = cluster.lock("one")
    lock.acquire()
    lose(cluster)
    assert lock.acquire(timeout=SOON_S) and not lock.lost.is_set()
    cluster.kv().put("a", b"1", holding=lock)
    lock.release()
    with pytest.raises(NotHeld):
        lock.release()


def test_each_holder_of_a_semaphore_has_its_own_token_and_releases_its_own_claim(
    cluster: Cluster, in_other_thread: InThread
) -> None:
    semaphore = cluster.semaphore("two", 2)
    semaphore.acquire()
    mine = semaphore.token
    in_other_thread(semaphore.acquire)
    theirs = in_other_thread(lambda: semaphore.token)
    assert semaphore.token == mine < theirs
    semaphore.release()
    assert [each.token for each in semaphore.claimants()] == [theirs]


@pytest.mark.slow
def test_on_lost_cannot_release_the_next_claim(cluster: Cluster, in_other_thread: InThread) -> None:
    is_taken, raised = threading.Event(), queue.Queue[object]()

    def release(reason: str) -> None:
        is_taken.wait(SOON_S)
        try:
            raised.put(lock.release())
        except LockLost as error:
            raised.put(error)

    lock = cluster.lock("one", on_lost=release)
    lock.acquire()
    lose(cluster)
    in_other_thread(lock.acquire)
    is_taken.set()
    assert isinstance(raised.get(timeout=SOON_S), LockLost)
    with pytest.raises(LockLost):  # nor does its attempt hide the loss from the owner
        cluster.kv().put("a", b"stale", holding=lock)
    with pytest.raises(LockLost):
        lock.release()
    in_other_thread(lock.release)


def test_on_lost_acquires_the_lock_again_for_its_owner(cluster: Cluster) -> None:
    is_free, threads = threading.Semaphore(0), queue.Queue[threading.Thread]()

    def acquire(reason: str) -> None:
        threads.put(threading.current_thread())
        is_free.acquire(timeout=SOON_S)
        lock.acquire()

    lock = cluster.lock("one", on_lost=acquire)
    lock.acquire()
    for _ in range(3):
        lose(cluster)
        is_free.release()
        threads.get(timeout=SOON_S).join(SOON_S)
        cluster.kv().put("a", b"1", holding=lock)
    lock.release()
    assert not lock.locked() and not lock.lost.is_set()


@pytest.mark.slow
def test_the_lost_claim_of_a_thread_ends_with_the_thread(cluster: Cluster) -> None:
    lock = cluster.lock("one")
    with lock:  # the timers of the lease keep the context of the thread that makes it
        pass
    thread = threading.Thread(target=lock.acquire)
    thread.start()
    thread.join(SOON_S)
    owner = weakref.ref(lock._async_handle()._claims.held[0].owner)
    lose(cluster)
    del thread  # it keeps its context
    gc.collect()
    assert owner() is None


@pytest.mark.slow
@pytest.mark.parametrize("is_passed", [False, True])
def test_coroutines_share_a_blocking_lock_or_one_that_was_passed(
    cluster: Cluster, is_passed: bool
) -> None:
    def make(on_lost: Any = None) -> Lock:
        return cluster.lock("one", on_lost=on_lost)

    lock = AnyLoopLock(make, None) if is_passed else make()

    async def hold(entered: asyncio.Event) -> None:
        async with lock:
            entered.set()
            await asyncio.sleep(SOON_S)

    async def main() -> None:
        async with lock:
            lose(cluster)
            holding = asyncio.create_task(hold(entered := asyncio.Event()))
            await entered.wait()
            assert lock.lost.is_set() and not holding.done()
            cluster.kv().put("a", b"stale", holding=lock)

    with pytest.raises(LockLost):
        asyncio.run(main())
    assert cluster.kv().get("a") is None


def limited(local_cluster: LocalCluster, at_most_s: float) -> AsyncLock:
    wanted = ClaimRequest(b"lock/reindex", at_most_s=at_most_s)
    return AsyncLock(Client(local_cluster, 1).claim_session, "reindex", wanted)


def unrelated(coroutine: Any) -> asyncio.Task[Any]:
    """A task that the present one has not created."""
    return asyncio.create_task(coroutine, context=Context())


@on_a_loop
async def test_a_task_and_its_children_cannot_use_the_claim_of_the_next_task() -> None:
    local_cluster = LocalCluster()
    lock = limited(local_cluster, 1.0)

    async def token() -> int:
        return lock.token

    async def work() -> None:
        await lock.acquire()
        assert await asyncio.create_task(token()) == lock.token
        await unrelated(lock.acquire())  # after the time limit
        assert lock.lost.is_set()
        for use in (token, lock.resume, lock.release):
            with pytest.raises(LockLost, match="held for more than 1 s"):
                await asyncio.create_task(use())
        assert await lock.locked()

    await local_cluster.until(work())


@on_a_loop
async def test_a_task_acquires_a_lost_lock_again_through_gather() -> None:
    local_cluster = LocalCluster()
    lock = limited(local_cluster, 1.0)

    async def work() -> None:
        await lock.acquire()
        first = lock.token
        await lock.lost.wait()
        await asyncio.gather(lock.acquire(timeout=SOON_S))
        assert lock.token > first and not lock.lost.is_set()
        await lock.release()

    await local_cluster.until(work())


@on_a_loop
async def test_a_repeated_release_does_not_end_the_next_claim() -> None:
    local_cluster = LocalCluster()
    lock = local_cluster.lock()

    async def work() -> None:
        await lock.acquire()
        with pytest.raises(OutcomeUnknown):
            await lock.release(timeout=0)
        await unrelated(lock.acquire())
        await lock.release()
        assert await lock.locked()

    await local_cluster.until(work())


@on_a_loop
async def test_a_lock_that_was_acquired_again_and_released_is_no_longer_lost() -> None:
    local_cluster = LocalCluster()
    lock = limited(local_cluster, 1.0)

    async def work() -> None:
        await lock.acquire()
        await lock.lost.wait()
        await asyncio.gather(lock.acquire(timeout=SOON_S))
        await lock.release()
        assert not lock.lost.is_set()
        await unrelated(lock.acquire())
        await lock.release()  # for the other task

    await local_cluster.until(work())
