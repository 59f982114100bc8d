"""Watches for asyncio, on a cluster in one process."""

from __future__ import annotations

import asyncio

import pytest

from raycons import errors
from raycons.client.shell import AsyncClient
from raycons.kv.handle import AsyncKv
from raycons.machines.kv.formats import COORDINATION
from tests.client.cluster import ADDRESSES, Cluster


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
