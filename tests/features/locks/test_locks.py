"""Locks for asyncio, in the simulated world of `test_claim_session.py`."""

import asyncio
import queue
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import pytest

from raycons.errors import BadArgument, LockLost, NotHeld, OutcomeUnknown, Unavailable
from raycons.features.kv.fencing import fenced_with_resume
from raycons.features.locks.blocking import Lock
from raycons.features.locks.handles import AsyncLock, lock_claim_request
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.claims import acquiring
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.state_machines.kv.commands import Put
from tests.runtime.client.test_claim_session import Client, World


def on_a_loop(test: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], None]:
    """Decorator: run the test on an event loop of its own."""

    def run() -> None:
        asyncio.run(test())

    return run


class LocalCluster(World):
    """Programs that want the lock "reindex", each with a client of its own."""

    def lock(self, on_lost: Callable[[str], object] | None = None) -> AsyncLock:
        client = Client(self, len(self.clients) + 1)
        return AsyncLock(client.claim_session, "reindex", ClaimRequest(b"lock/reindex"), on_lost)

    async def until[T](self, done: Awaitable[T], seconds: float = 5.0) -> T:
        """Let virtual time pass until `done` is."""
        task = asyncio.ensure_future(done)
        for _ in range(round(seconds / 0.05)):
            await self.pass_time(0.05)
            if task.done():
                break
        assert task.done(), "it takes too long"
        return task.result()

    async def pass_time(self, seconds: float) -> None:
        await asyncio.sleep(0)
        self.run(seconds)
        await asyncio.sleep(0)
        await asyncio.sleep(0)


@on_a_loop
async def test_a_lock_has_one_holder_at_a_time_and_rising_tokens() -> None:
    local_cluster = LocalCluster()
    first, second = local_cluster.lock(), local_cluster.lock()
    assert await local_cluster.until(first.acquire())
    waiting = asyncio.ensure_future(second.acquire())
    await local_cluster.pass_time(1.0)
    assert not waiting.done()
    token = first.token
    await local_cluster.until(first.release())
    assert await local_cluster.until(waiting)
    assert second.token > token


@on_a_loop
async def test_a_failed_or_timed_out_acquire_leaves_no_claim() -> None:
    local_cluster = LocalCluster()
    first, second, third = local_cluster.lock(), local_cluster.lock(), local_cluster.lock()
    await local_cluster.until(first.acquire())
    assert not await local_cluster.until(second.acquire(blocking=False))
    with pytest.raises(NotHeld, match="'reindex' is not held"):
        _ = second.token
    given_up = asyncio.ensure_future(second.acquire())
    await local_cluster.pass_time(0.5)
    given_up.cancel()
    await local_cluster.until(first.release())
    assert await local_cluster.until(third.acquire())


@on_a_loop
async def test_a_timeout_of_zero_acquires_without_waiting_as_in_threading() -> None:
    local_cluster = LocalCluster()
    first, second = local_cluster.lock(), local_cluster.lock()
    assert await local_cluster.until(first.acquire(timeout=0))
    assert not await local_cluster.until(second.acquire(timeout=0))
    with pytest.raises(BadArgument, match="timeout is -2; expected the seconds"):
        await second.acquire(timeout=-2)


def test_acquire_without_waiting_ends_though_the_cluster_is_away(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(acquiring, "REPLY_TIMEOUT_S", 0.01)

    async def attempt() -> None:
        local_cluster = LocalCluster()
        lock = local_cluster.lock()
        local_cluster.clients[1].cut_off = True
        with pytest.raises(Unavailable, match="whether 'reindex' is free"):
            await asyncio.wait_for(lock.acquire(blocking=False), 5.0)

    asyncio.run(attempt())


@on_a_loop
async def test_a_release_goes_on_after_its_timeout() -> None:
    local_cluster = LocalCluster()
    first, second = local_cluster.lock(), local_cluster.lock()
    await local_cluster.until(first.acquire())
    with pytest.raises(OutcomeUnknown, match=r"within 0.01 s that 'reindex' is released"):
        await first.release(timeout=0.01)  # the local cluster's own time stands still
    assert await local_cluster.until(
        second.acquire(), seconds=3.0
    )  # long before the lease has expired


@on_a_loop
async def test_a_lease_that_is_granted_as_its_caller_gives_up_ends() -> None:
    local_cluster = LocalCluster()
    client = Client(local_cluster, 1)
    beginning = asyncio.ensure_future(AsyncLease(client.leases, 10.0, None).begin())
    await asyncio.sleep(0)
    while not client.leases._leases:
        local_cluster.run(0.01)
    beginning.cancel()
    await asyncio.wait([beginning])
    local_cluster.run(1.0)
    assert not local_cluster.group.machine._leases._leases


@on_a_loop
async def test_granting_and_ending_a_lease_respect_their_timeouts() -> None:
    local_cluster = LocalCluster()
    client = Client(local_cluster, 1)
    client.cut_off = True
    lease = AsyncLease(client.leases, 10.0, None)
    with pytest.raises(Unavailable, match=r"no lease was granted within 0.01 s"):
        await lease.begin(timeout=0.01)
    client.cut_off = False
    await local_cluster.until(lease.begin(timeout=5.0))
    client.cut_off = True
    with pytest.raises(OutcomeUnknown, match="that the lease has ended"):
        await lease.end(timeout=0.01)


async def finish_late(
    local_cluster: LocalCluster, other: Callable[[], Awaitable[object]] | None = None
) -> None:
    """Hold the lock, lose it with the network, and leave when the network is back."""
    reasons: list[str] = []
    lock = local_cluster.lock(reasons.append)
    client = local_cluster.clients[1]

    async def work() -> None:
        async with lock:
            client.cut_off = True
            await lock.lost.wait()
            assert reasons == ["the cluster could not be reached for 10 s"]
            if other is not None:
                await other()
            client.cut_off = False

    await local_cluster.until(work(), seconds=60.0)


@on_a_loop
async def test_late_work_counts_if_nobody_had_the_lock_since() -> None:
    local_cluster = LocalCluster()
    await finish_late(local_cluster)
    assert await local_cluster.until(local_cluster.lock().acquire(blocking=False))


@on_a_loop
async def test_late_work_does_not_count_if_somebody_had_the_lock_since() -> None:
    local_cluster = LocalCluster()

    async def borrow() -> None:
        async with local_cluster.lock():
            pass

    with pytest.raises(LockLost, match="'reindex' was lost: the cluster could not be reached"):
        await finish_late(local_cluster, borrow)


async def a_lost_lock(local_cluster: LocalCluster) -> AsyncLock:
    lock = local_cluster.lock()
    await local_cluster.until(lock.acquire())
    local_cluster.clients[1].cut_off = True
    await local_cluster.until(lock.lost.wait(), seconds=30.0)
    return lock


@on_a_loop
async def test_the_release_of_a_lost_lock_respects_its_timeout_and_goes_on() -> None:
    local_cluster = LocalCluster()
    lock = await a_lost_lock(local_cluster)
    with pytest.raises(OutcomeUnknown, match=r"within 0.01 s that 'reindex' is released"):
        await lock.release(timeout=0.01)
    local_cluster.clients[1].cut_off = False
    await local_cluster.until(lock.release(), seconds=30.0)
    assert await local_cluster.until(local_cluster.lock().acquire(blocking=False))


@on_a_loop
async def test_a_write_with_a_lost_lock_respects_its_timeout_and_can_be_repeated() -> None:
    local_cluster, put = LocalCluster(), Put(b"index", b"1")
    lock = await a_lost_lock(local_cluster)
    with pytest.raises(Unavailable, match=r"within 0.01 s .* nothing was written"):
        await fenced_with_resume(put, lock, "", 0.01)
    local_cluster.clients[1].cut_off = False
    guarded, left_s = await local_cluster.until(
        fenced_with_resume(put, lock, "", 60.0), seconds=30.0
    )
    assert guarded.claims == (lock.claim.id,)
    assert left_s is not None
    assert left_s < 60.0


def test_leaving_a_lost_lock_raises_while_the_cluster_is_away(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        acquiring, "REPLY_TIMEOUT_S", 0.0
    )  # it counts real time, the local cluster does not

    async def work(local_cluster: LocalCluster) -> None:
        async with local_cluster.lock() as lock:
            local_cluster.clients[1].cut_off = True
            await lock.lost.wait()

    async def attempt() -> None:
        local_cluster = LocalCluster()
        with pytest.raises(LockLost, match="'reindex' was lost"):
            await local_cluster.until(work(local_cluster), seconds=30.0)

    asyncio.run(attempt())


@on_a_loop
async def test_a_lost_lock_does_not_hide_an_exception_of_its_block() -> None:
    local_cluster = LocalCluster()
    lock = local_cluster.lock()

    async def work() -> None:
        async with lock:
            local_cluster.clients[1].cut_off = True
            await lock.lost.wait()
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        await local_cluster.until(work(), seconds=30.0)


@on_a_loop
async def test_an_exception_is_not_hidden_by_a_lease_whose_end_nobody_confirms() -> None:
    local_cluster = LocalCluster()
    client = Client(local_cluster, 1)

    async def work() -> None:
        async with AsyncLease(client.leases, 5.0, None):
            client.cut_off = True
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        await local_cluster.until(work(), seconds=30.0)


@on_a_loop
async def test_a_late_exit_leaves_the_lock_to_the_next_holder_through_the_same_object() -> None:
    local_cluster = LocalCluster()
    limited = ClaimRequest(b"lock/reindex", at_most_s=1.0)
    lock = AsyncLock(Client(local_cluster, 1).claim_session, "reindex", limited)
    wakes = asyncio.Event()

    async def sleep_too_long() -> None:
        async with lock:
            await wakes.wait()

    stuck = asyncio.ensure_future(sleep_too_long())
    await local_cluster.until(lock.acquire())  # after the time limit of the first
    token = lock.token
    wakes.set()
    with pytest.raises(LockLost, match="held for more than 1 s"):
        await local_cluster.until(stuck)
    assert lock.token == token
    await local_cluster.until(lock.release())


@on_a_loop
async def test_a_resumed_lock_is_notified_when_its_time_limit_ends() -> None:
    local_cluster, reasons = LocalCluster(), list[str]()
    client, limited = Client(local_cluster, 1), ClaimRequest(b"lock/reindex", at_most_s=20.0)
    lock = AsyncLock(client.claim_session, "reindex", limited, reasons.append)
    await local_cluster.until(lock.acquire())
    client.cut_off = True
    await local_cluster.until(lock.lost.wait(), seconds=30.0)
    client.cut_off = False
    await local_cluster.until(lock.resume(), seconds=30.0)
    assert not lock.lost.is_set()
    await local_cluster.until(local_cluster.lock().acquire(), seconds=30.0)
    await local_cluster.pass_time(0.5)
    assert lock.lost.is_set() and reasons[1:] == ["it was held for more than 20 s"]


@on_a_loop
async def test_a_block_may_release_the_lock_and_acquire_it_again() -> None:
    local_cluster = LocalCluster()
    lock = local_cluster.lock()

    async def work() -> None:
        async with lock:
            await lock.release()
            await lock.acquire()

    await local_cluster.until(work())
    with pytest.raises(NotHeld):
        _ = lock.token


@on_a_loop
async def test_other_callbacks_learn_of_a_loss_though_one_raises() -> None:
    local_cluster = LocalCluster()
    told: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: told.append(context))

    def fail(reason: str) -> None:
        raise KeyError(reason)

    lock = local_cluster.lock(fail)
    client = local_cluster.clients[1]
    other = AsyncLock(client.claim_session, "other", ClaimRequest(b"lock/other"))
    lease = AsyncLease(client.leases, 5.0, fail)
    await local_cluster.until(lease.begin())
    await local_cluster.until(lock.acquire())
    await local_cluster.until(other.acquire())
    client.cut_off = True
    await local_cluster.until(lease.lost.wait(), seconds=30.0)
    await local_cluster.until(lock.lost.wait(), seconds=30.0)
    await local_cluster.until(other.lost.wait())
    assert [type(each["exception"]) for each in told] == [KeyError, KeyError]


@on_a_loop
async def test_a_callback_can_be_a_coroutine_function() -> None:
    local_cluster = LocalCluster()
    told: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: told.append(context))

    async def fail(reason: str) -> None:
        await asyncio.sleep(0)
        raise KeyError(reason)

    lock = local_cluster.lock(fail)
    lease = AsyncLease(local_cluster.clients[1].leases, 5.0, fail)
    await local_cluster.until(lease.begin())
    await local_cluster.until(lock.acquire())
    local_cluster.clients[1].cut_off = True
    await local_cluster.until(lock.lost.wait(), seconds=30.0)
    await local_cluster.until(lease.lost.wait(), seconds=30.0)
    await local_cluster.pass_time(0.1)
    assert [type(each["exception"]) for each in told] == [KeyError, KeyError]


def test_a_callback_of_a_blocking_lock_can_be_a_coroutine_function() -> None:
    told: queue.Queue[str] = queue.Queue()

    async def tell(reason: str) -> None:
        await asyncio.sleep(0)
        told.put(reason)

    async def connect() -> Any:
        raise AssertionError("it needs no connection")

    lock = Lock(BlockingClient(connect), "reindex", ClaimRequest(b"lock/reindex"), tell)
    lock._lose("it was held too long")
    assert told.get(timeout=10.0) == "it was held too long"


@on_a_loop
async def test_a_question_about_a_lock_is_repeated_until_its_timeout() -> None:
    local_cluster = LocalCluster()
    lock = local_cluster.lock()
    await local_cluster.until(lock.acquire())
    ask, answers = lock._claim_session.ask, [Unavailable("no leader")]
    lock._claim_session.ask = lambda question, then: (  # type: ignore[method-assign]
        then(answers.pop()) if answers else ask(question, then)
    )
    locked = asyncio.ensure_future(lock.locked(timeout=60))
    while not locked.done():
        await local_cluster.pass_time(0.001)
    assert locked.result()


@on_a_loop
async def test_a_release_of_what_is_not_held_says_so() -> None:
    with pytest.raises(NotHeld, match="acquire it first"):
        await LocalCluster().lock().release()


def test_a_name_that_is_no_text_is_refused() -> None:
    with pytest.raises(BadArgument, match=r"name of a lock is not valid text: .*ud800"):
        lock_claim_request("lock", "\ud800", 1, 1, None)
