"""What became of a lock, or of an item, whose release was answered late or never."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.client.claims.presence import LEARN_S
from raycons.client.claims.wanted import ClaimRequest
from raycons.client.settings import ClientSettings
from raycons.errors import LockLost, NotHeld, OutcomeUnknown, QueueEmpty, Unsupported
from raycons.locks.handles import AsyncLock
from raycons.machines.kv.coordination import Push, Release
from raycons.machines.kv.formats import AnyOperation, first_format
from raycons.queues import AsyncItem, AsyncQueue
from raycons.queues.builder import QueueOperationBuilder
from raycons.queues.claims import ItemClaim
from raycons.serialization.codecs import codec_named
from tests.client.test_presence import TTL_S, Client
from tests.locks.test_locks import Town, on_a_loop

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
                self.after(AGAIN_S, attempt)

        self.after(0.0, attempt)


def worker(town: Town) -> tuple[Worker, AsyncQueue[bytes]]:
    """A program, and its handle of the queue."""
    client = Worker(town, len(town.clients) + 1)
    shell: Any = SimpleNamespace(coordinator=client)
    builder = QueueOperationBuilder("jobs", codec_named("bytes"), ClientSettings(), attempts=0)
    return client, AsyncQueue(shell, builder)


async def take(town: Town) -> tuple[Worker, AsyncItem[bytes]]:
    """A program that has taken the only item."""
    town.group.do(Push(b"queue/jobs", b"work"))
    client, queue = worker(town)
    return client, await town.until(queue.take())


async def is_left(town: Town) -> bool:
    """Whether another program gets the item."""
    try:
        await town.until(worker(town)[1].take(blocking=False))
    except QueueEmpty:
        return False
    return True


@on_a_loop
async def test_an_item_that_a_call_has_finished_is_not_reported_as_lost() -> None:
    town = Town()
    client, item = await take(town)
    client.deaf = True
    finishing = asyncio.ensure_future(item.done())
    await town.pass_time(2 * TTL_S)
    assert not finishing.done()
    client.hear()
    await town.until(finishing)
    assert not await is_left(town)


@on_a_loop
async def test_work_counts_if_its_end_reaches_the_cluster_after_the_lease() -> None:
    town = Town()
    client, item = await take(town)
    client.cut_off = True
    finishing = asyncio.ensure_future(item.done())
    await town.pass_time(2 * TTL_S)
    client.cut_off = False
    await town.until(finishing)
    assert not await is_left(town)


@on_a_loop
async def test_a_late_result_does_not_count_if_another_program_has_the_item() -> None:
    town = Town()
    client, item = await take(town)
    client.cut_off = True
    finishing = asyncio.ensure_future(item.done())
    await town.pass_time(2 * TTL_S)
    assert await is_left(town)
    client.cut_off = False
    with pytest.raises(LockLost, match="another program may have taken it"):
        await town.until(finishing)


@on_a_loop
async def test_an_end_that_is_never_answered_is_unknown() -> None:
    town = Town()
    client, item = await take(town)
    client.deaf = True
    with pytest.raises(OutcomeUnknown, match="either released, or lost before"):
        await town.until(item.done(), seconds=TTL_S + LEARN_S + 1.0)


@on_a_loop
async def test_a_call_that_timed_out_can_be_repeated() -> None:
    town = Town()
    client, item = await take(town)
    client.deaf = True
    with pytest.raises(OutcomeUnknown, match="this process goes on trying"):
        await town.until(item.done(timeout=0.0))
    await town.pass_time(2 * TTL_S)
    client.hear()
    await town.until(item.done())
    assert not await is_left(town)
    with pytest.raises(NotHeld):
        await town.until(item.done())


@on_a_loop
async def test_ending_many_items_can_be_repeated_after_a_timeout() -> None:
    town = Town()
    town.group.do(Push(b"queue/jobs", b"work"))
    client, queue = worker(town)
    items = await town.until(queue.take_many(2))
    client.cut_off = True
    for _ in range(2):
        with pytest.raises(OutcomeUnknown, match="this process goes on trying"):
            await town.until(items.done(timeout=0.0))
    client.cut_off = False
    await town.until(items.done())
    assert not await is_left(town)
    await town.until(items.done())  # nothing is left to do


@on_a_loop
async def test_a_block_that_released_its_lock_does_not_raise() -> None:
    town = Town()
    client = Worker(town, 1)
    lock = AsyncLock(client.presence, "reindex", ClaimRequest(b"lock/reindex"))

    async def work() -> None:
        async with lock:
            client.deaf = True

    working = asyncio.ensure_future(work())
    await town.pass_time(2 * TTL_S)
    client.hear()
    await town.until(working)


class Outdated(Worker):
    """A client of a group with the second format of commands."""

    def submit(self, operation: AnyOperation, timeout_s: float, then: Any) -> None:
        if isinstance(operation, Release) and first_format(operation) > 2:
            self.after(0.0, lambda: then(Unsupported("some members run an earlier release")))
        else:
            super().submit(operation, timeout_s, then)


@pytest.mark.parametrize(("kind", "counted"), [(Worker, 0), (Outdated, 5)])
def test_an_item_that_no_program_has_seen_is_not_set_aside(
    kind: type[Worker], counted: int
) -> None:
    """As during an election: programs stop waiting, and the cluster gets their requests later."""
    town = Town()
    client = kind(town, 1)
    attempts = 5 if kind is Worker else 0
    *abandoned, holder = (ItemClaim.of(b"queue/jobs", attempts=attempts) for _ in range(6))
    client.presence.claim(ClaimRequest(b"lock/any").holder())  # for the lease
    town.run(1.0)
    town.group.do(Push(b"queue/jobs", b"work"))
    for each in abandoned:
        client.presence.claim(each)
        client.presence.release(each, lambda _: None)
        town.run(0.1)
    client.presence.claim(holder)
    town.run(0.1)
    assert holder.item.deliveries == counted
