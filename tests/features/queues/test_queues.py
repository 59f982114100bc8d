"""Queues for asyncio, on a cluster in one process."""

import asyncio

import pytest

from raycons.features.queues import AsyncQueue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client.claims import acquiring
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from tests.runtime.client.cluster import ADDRESSES, Cluster


class Failing:
    """A codec that can read nothing."""

    name = "failing"
    canonical = True

    def encode(self, value: bytes) -> bytes:
        return value

    def decode(self, data: bytes) -> bytes:
        raise KeyError("mine")


def test_an_item_that_its_codec_cannot_read_returns_to_the_queue() -> None:
    async def take() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        queue = AsyncQueue(
            client, QueueOperationBuilder("jobs", Failing(), client.settings, attempts=5)
        )
        await queue.put(b"1")
        with pytest.raises(KeyError, match="mine"):
            await queue.take()
        length = await queue.length()
        assert (length.free, length.taken) == (1, 0)
        await client.close()

    asyncio.run(take())


async def give_back_and_fail(queue: AsyncQueue[bytes]) -> None:
    async with await queue.take() as item:
        await item.give_back()
        raise KeyError("mine")


def test_a_block_can_finish_its_items_itself() -> None:
    async def take() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        queue = AsyncQueue(
            client, QueueOperationBuilder("jobs", codec_named("bytes"), client.settings, attempts=5)
        )
        await queue.put_all([b"1", b"2", b"3", b"4"])
        async with await queue.take() as item:
            await item.done()
        with pytest.raises(KeyError, match="mine"):
            await give_back_and_fail(queue)
        for expected in [(b"2", 2)], [(b"3", 1), (b"4", 1)]:  # an item that has failed comes alone
            async with await queue.take_many(2) as items:
                assert [(item.value, item.deliveries) for item in items] == expected
                for item in items:
                    async with item:
                        pass
        length = await queue.length()
        assert (length.free, length.taken) == (0, 0)
        await client.close()

    asyncio.run(take())


def test_taking_many_items_waits_as_long_for_the_cluster_as_taking_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(acquiring, "REPLY_TIMEOUT_S", 0.01)

    async def take() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        queue = AsyncQueue(
            client, QueueOperationBuilder("jobs", codec_named("bytes"), client.settings, attempts=5)
        )
        await queue.put_all([b"1", b"2", b"3"])
        await (await queue.take()).done()
        cluster.leader = 0
        taking = asyncio.ensure_future(queue.take_many(2))
        await asyncio.sleep(0.1)
        cluster.elect(2)
        async with await taking as items:
            assert [item.value for item in items] == [b"2", b"3"]
        length = await queue.length()
        assert (length.free, length.taken) == (0, 0)
        await client.close()

    asyncio.run(take())


class OnlyLetters:
    """A codec that cannot decode numbers."""

    name = "letters"

    def encode(self, value: str) -> bytes:
        return value.encode()

    def decode(self, data: bytes) -> str:
        if not data.isalpha():
            raise ValueError("no letters")
        return data.decode()


def test_an_unreadable_item_does_not_keep_back_the_others() -> None:
    async def take() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        queue = AsyncQueue(
            client, QueueOperationBuilder("jobs", OnlyLetters(), client.settings, attempts=2)
        )
        await queue.put_all(["a", "1", "b"])
        async with await queue.take_many(3) as items:
            assert [item.value for item in items] == ["a", "b"]
        with pytest.raises(ValueError, match="no letters"):
            await queue.take_many(3)
        length = await queue.length()
        assert (length.free, length.taken, length.failed) == (0, 0, 1)
        await client.close()

    asyncio.run(take())
