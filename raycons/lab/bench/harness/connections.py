"""The connections of a load's clients.

A connection batches the requests that are issued together, and gets their replies together. So
clients that share one move in waves, and cost the members much less than independent clients.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from raycons.aio import AsyncCluster
from raycons.runtime.cluster.connection import find_live_members, new_client, transport_to
from raycons.runtime.member.ray_support.rediscovery import addresses
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.transport.files import raise_file_limit

MAX_OPENING = 32  # at a time, because members limit the number and duration of handshakes


@contextlib.asynccontextmanager
async def open_connections(cluster: AsyncCluster, count: int) -> AsyncIterator[list[AsyncCluster]]:
    """`count` handles, each with its own connections and session. The first is `cluster`."""
    handles, spec = [cluster], cluster.cluster_spec
    await open_session(cluster)
    async with contextlib.AsyncExitStack() as opened:
        if count > 1:
            raise_file_limit()
            found = await find_live_members(spec)
            transport = await transport_to(spec, addresses(found), independent=True)
            for first in range(1, count, MAX_OPENING):
                for _ in range(min(MAX_OPENING, count - first)):
                    handle = AsyncCluster(spec, new_client(spec, None, found, transport))
                    handles.append(await opened.enter_async_context(handle))
                await asyncio.gather(*map(open_session, handles[first:]))
        yield handles


async def open_session(handle: AsyncCluster) -> None:
    """A client's first command takes an extra commit for its session. This one changes no key."""
    await handle.client.submit(Range(b"bench", count_only=True))
