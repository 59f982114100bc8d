"""Watches for asyncio, on a cluster in one process."""

import asyncio

import pytest

from raycons import errors
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.formats import COORDINATION
from tests.runtime.client.cluster import ADDRESSES, Cluster


def test_a_watch_of_compacted_changes_says_how_to_go_on() -> None:
    async def watch() -> None:
        cluster = Cluster()
        cluster.version = COORDINATION
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        for number in range(5):
            await kv.put("a", b"%d" % number)
        await kv.compact(4)
        with pytest.raises(errors.Compacted, match=r"revision 1,.* watch after its revision"):
            await anext(kv.watch("a", after=1))
        present = await kv.range(prefix="a")
        follows = kv.watch("a", after=present.revision)
        await kv.put("a", b"5")
        assert (await anext(follows)).value == b"5"
        await client.close()

    asyncio.run(watch())


async def connected() -> tuple[Cluster, AsyncClient, AsyncKv[bytes]]:
    cluster = Cluster()
    cluster.version = COORDINATION
    client = AsyncClient(cluster.transport, ADDRESSES)
    kv = AsyncKv(client)
    await kv.put("a", b"before")
    return cluster, client, kv


@pytest.mark.parametrize("is_txn", [False, True])
def test_a_watch_begins_with_its_call_and_not_with_its_first_iteration(is_txn: bool) -> None:
    async def watch() -> None:
        _, client, kv = await connected()
        watches = [kv.watch("a", timeout=5) for _ in range(3)]
        assert len(client.watch_starts) == 1
        await (kv.txn().then(kv.op.put("a", b"1")).commit() if is_txn else kv.put("a", b"1"))
        later = kv.watch("a", timeout=5)
        await kv.put("a", b"2")
        assert [(await anext(each)).value for each in (*watches, later)] == [b"1"] * 3 + [b"2"]
        assert not client.watch_starts
        await client.close()

    asyncio.run(watch())


def test_a_write_waits_for_the_start_of_a_watch_only_within_its_timeout() -> None:
    async def watch() -> None:
        cluster, client, kv = await connected()
        for member in ADDRESSES:
            cluster.kill(member)
        kv.watch("a")
        with pytest.raises(errors.Unavailable, match=r"within 0.01 s; nothing was written"):
            await kv.put("a", b"1", timeout=0.01)
        await client.close()

    asyncio.run(watch())


def test_a_write_does_not_overtake_one_that_waits_for_the_start_of_a_watch() -> None:
    async def watch() -> None:
        _, client, kv = await connected()
        kv.watch("a")
        puts = []
        for _ in range(50):  # one per turn of the loop, until after the watch has begun
            puts.append(asyncio.create_task(kv.put("a", b"")))
            await asyncio.sleep(0)
        revisions = await asyncio.gather(*puts)
        assert revisions == sorted(revisions) and not client.watch_starts
        await client.close()

    asyncio.run(watch())
