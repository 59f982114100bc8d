"""The connections of a load's clients.

A connection batches the requests that are issued together, and gets their replies together. So
clients that share one move in waves, and cost the members much less than independent clients.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from functools import partial

from raycons.aio import AsyncCluster
from raycons.lab.variants.links import Links
from raycons.lab.variants.located import LocatedTransport
from raycons.lab.variants.places import nearest_member
from raycons.runtime.cluster.connection import find_live_members, new_client, transport_to
from raycons.runtime.member.ray_support.rediscovery import addresses
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.transport.files import raise_file_limit

MAX_OPENING = 32  # at a time, because members limit the number and duration of handshakes


@contextlib.asynccontextmanager
async def open_connections(cluster: AsyncCluster, count: int) -> AsyncIterator[list[AsyncCluster]]:
    """`count` handles, each with its own connections and session. The first is `cluster`."""
    await open_session(cluster)
    async with open_located(cluster, [0] * (count - 1), Links({})) as others:
        yield [cluster, *others]


@contextlib.asynccontextmanager
async def open_located(
    cluster: AsyncCluster, homes: Sequence[int], links: Links
) -> AsyncIterator[list[AsyncCluster]]:
    """A new handle with the links of each of these members; 0: without added delay."""
    handles, spec = list[AsyncCluster](), cluster.cluster_spec
    async with contextlib.AsyncExitStack() as opened:
        if homes:
            raise_file_limit()
            found = await find_live_members(spec)
            plain = await transport_to(spec, addresses(found), independent=True)
        for first in range(0, len(homes), MAX_OPENING):
            for home in homes[first : first + MAX_OPENING]:
                make = partial(LocatedTransport, plain, home=home, links=links) if home else plain
                client = new_client(spec, None, found, make)
                client.routing.nearest = nearest_member(home, links.delays_s)
                handles.append(await opened.enter_async_context(AsyncCluster(spec, client)))
            await asyncio.gather(*map(open_session, handles[first:]))
        yield handles


async def open_session(handle: AsyncCluster) -> None:
    """A client's first command takes an extra commit for its session. This one changes no key."""
    await handle.client.submit(Range(b"bench", count_only=True))
