"""What became of a lock, or of an item, whose release was answered late or never."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.errors import LockLost, NotHeld, OutcomeUnknown, QueueEmpty
from raycons.features.locks.handles import AsyncLock
from raycons.features.queues import AsyncItem, AsyncQueue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.features.queues.claims import ItemClaim
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.claims.claim_session import LEARN_S
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.coordination import Push
from raycons.runtime.state_machines.kv.formats import AnyOperation
from tests.features.locks.test_locks import LocalCluster, on_a_loop
from tests.runtime.client.test_claim_session import TTL_S, Client

AGAIN_S = 0.5


class Worker(Client):
    """Repeats each command until it is answered; the group carries it out once."""

    def submit(self, operation: AnyOperation, timeout_s: float, then: Any) -> None:
        deadline = self.now() + timeout_s
        results: list[Any] = []

        def attempt() -> None:
            if not self.cut_off and not results:
                results.append(self.world.group.do(operation))
            if results and not self.deaf:
                then(results[0])
            elif self.now() >= deadline:
                then(OutcomeUnknown("no answer"))
            else:
                self.call_later(AGAIN_S, attempt)

        self.call_later(0.0, attempt)


def worker(local_cluster: LocalCluster) -> tuple[Worker, AsyncQueue[bytes]]:
    """A program, and its handle of the queue."""
    client = Worker(local_cluster, len(local_cluster.clients) + 1)
    shell: Any = SimpleNamespace(coordinator=client)
    builder = QueueOperationBuilder("jobs", codec_named("bytes"), ClientSettings(), attempts=0)
    return client, AsyncQueue(shell, builder)


async def take(local_cluster: LocalCluster) -> tuple[Worker, AsyncItem[bytes]]:
    """A program that has taken the only item."""
    local_cluster.group.do(Push(b"queue/jobs", b"work"))
    client, queue = worker(local_cluster)
    return client, await local_cluster.until(queue.take())


async def is_left(local_cluster: LocalCluster) -> bool:
    """Whether another program gets the item."""
    try:
        await local_cluster.until(worker(local_cluster)[1].take(blocking=False))
    except QueueEmpty:
        return False
    return True


@on_a_loop
async def test_an_item_that_a_call_has_finished_is_not_reported_as_lost() -> None:
    local_cluster = LocalCluster()
    client, item = await take(local_cluster)
    client.deaf = True
    finishing = asyncio.ensure_future(item.done())
    await local_cluster.pass_time(2 * TTL_S)
    assert not finishing.done()
    client.hear()
    await local_cluster.until(finishing)
    assert not await is_left(local_cluster)


@on_a_loop
async def test_work_counts_if_its_end_reaches_the_cluster_after_the_lease() -> None:
    local_cluster = LocalCluster()
    client, item = await take(local_cluster)
    client.cut_off = True
    finishing = asyncio.ensure_future(item.done())
    await local_cluster.pass_time(2 * TTL_S)
    client.cut_off = False
    await local_cluster.until(finishing)
    assert not await is_left(local_cluster)


@on_a_loop
async def test_a_late_result_does_not_count_if_another_program_has_the_item() -> None:
    local_cluster = LocalCluster()
    client, item = await take(local_cluster)
    client.cut_off = True
    finishing = asyncio.ensure_future(item.done())
    await local_cluster.pass_time(2 * TTL_S)
    assert await is_left(local_cluster)
    client.cut_off = False
    with pytest.raises(LockLost, match="another program may have taken it"):
        await local_cluster.until(finishing)


@on_a_loop
async def test_an_end_that_is_never_answered_is_unknown() -> None:
    local_cluster = LocalCluster()
    client, item = await take(local_cluster)
    client.deaf = True
    with pytest.raises(OutcomeUnknown, match="either released or already lost"):
        await local_cluster.until(item.done(), seconds=TTL_S + LEARN_S + 1.0)


@on_a_loop
async def test_a_call_that_timed_out_can_be_repeated() -> None:
    local_cluster = LocalCluster()
    client, item = await take(local_cluster)
    client.deaf = True
    with pytest.raises(OutcomeUnknown, match="this process keeps trying"):
        await local_cluster.until(item.done(timeout=0.0))
    await local_cluster.pass_time(2 * TTL_S)
    client.hear()
    await local_cluster.until(item.done())
    assert not await is_left(local_cluster)
    with pytest.raises(NotHeld):
        await local_cluster.until(item.done())


@on_a_loop
async def test_ending_many_items_can_be_repeated_after_a_timeout() -> None:
    local_cluster = LocalCluster()
    local_cluster.group.do(Push(b"queue/jobs", b"work"))
    client, queue = worker(local_cluster)
    items = await local_cluster.until(queue.take_many(2))
    client.cut_off = True
    for _ in range(2):
        with pytest.raises(OutcomeUnknown, match="this process keeps trying"):
            await local_cluster.until(items.done(timeout=0.0))
    client.cut_off = False
    await local_cluster.until(items.done())
    assert not await is_left(local_cluster)
    await local_cluster.until(items.done())  # nothing is left to do


@on_a_loop
async def test_a_block_that_released_its_lock_does_not_raise() -> None:
    local_cluster = LocalCluster()
    client = Worker(local_cluster, 1)
    lock = AsyncLock(client.claim_session, "reindex", ClaimRequest(b"lock/reindex"))

    async def work() -> None:
        async with lock:
            client.deaf = True

    working = asyncio.ensure_future(work())
    await local_cluster.pass_time(2 * TTL_S)
    client.hear()
    await local_cluster.until(working)


def test_an_item_that_no_program_has_seen_is_not_dead_lettered() -> None:
    """As during an election: programs stop waiting, and the cluster gets their requests later."""
    local_cluster = LocalCluster()
    client = Worker(local_cluster, 1)
    *abandoned, holder = (ItemClaim.of(b"queue/jobs", attempts=5) for _ in range(6))
    client.claim_session.claim(ClaimRequest(b"lock/any").new_handle())  # for the lease
    local_cluster.run(1.0)
    local_cluster.group.do(Push(b"queue/jobs", b"work"))
    for each in abandoned:
        client.claim_session.claim(each)
        client.claim_session.release(each, lambda _: None)
        local_cluster.run(0.1)
    client.claim_session.claim(holder)
    local_cluster.run(0.1)
    assert holder.item.deliveries == 0
