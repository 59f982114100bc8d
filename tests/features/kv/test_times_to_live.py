"""Counters and swaps with a time to live.

`tests/runtime/state_machines/test_attachments.py` has the rules.
"""

import asyncio

import pytest

from raycons.errors import BadArgument, Unsupported
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from tests.runtime.client.cluster import ADDRESSES, Cluster


@pytest.mark.parametrize("version", [2, 3])
def test_a_time_to_live_needs_members_that_know_it(version: int) -> None:
    async def main() -> None:
        cluster = Cluster()
        cluster.version = version
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        assert await kv.add("n") == 1
        if version == 2:
            with pytest.raises(Unsupported, match="lacks this operation"):
                await kv.add("n", ttl=60)
        else:
            assert await kv.add("n", ttl=60) == 2
            assert await kv.compare_and_swap("n", expect=b"2", value=b"3", ttl=60)
            assert not await kv.compare_and_swap("n", expect=b"2", value=b"3", ttl=60)
            await kv.append("n", b"0", ttl=60)
            assert await kv.get("n") == b"30"
            with pytest.raises(BadArgument, match="ttl=0"):
                await kv.add("n", ttl=0)
        await client.close()

    asyncio.run(main())
