"""Clients for handles that came from another process.

Such a client begins without a connection. Its first search finds the members by the cluster's name,
checks that they belong to the same cluster, and learns its secret.

Each handle has a client of its own, and what it holds (locks, leases) ends with it. A Ray worker
runs many tasks after each other, so there the client then waits for the next handle, connected.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, Coroutine, Mapping
from typing import Any

from raycons.errors import ClusterLost, Unavailable
from raycons.features.api.references import ClusterReference
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import ClusterLocator, cluster_exists, local_host
from raycons.runtime.cluster.ray_connection.connecting import in_worker
from raycons.runtime.transport.contract import Address, PeerId

KEEP_S = 60.0  # how long a worker keeps a client that has no handle


class PooledClient:
    """A client for one handle after the other; create it on the loop that will run it."""

    def __init__(self, cluster_ref: ClusterReference) -> None:
        self._loop = asyncio.get_running_loop()
        self._reach = ClusterLocator(cluster_ref.cluster_spec)
        self._settings = cluster_ref.settings
        self._ending: asyncio.TimerHandle | None = None  # if no handle uses it
        self._work: set[asyncio.Task[None]] = set()
        self.client = AsyncClient(
            self._reach.transport,
            {},
            self._find_addresses,
            cluster_ref.settings,
            cluster=cluster_ref.cluster_spec.uuid,
            home=local_host(),
        )
        # At its end, `asyncio.run` closes the generators that have begun. Loops have no other hook.
        self._until_loop_ends = _closing(self.client)
        with contextlib.suppress(StopIteration):
            self._until_loop_ends.asend(None).send(None)

    def matches(self, cluster_ref: ClusterReference) -> bool:
        """Whether a handle with this cluster reference can use it on the running loop.

        Without a connection it cannot tell whether the cluster is gone for good; a new client can.
        """
        return (
            self._loop is asyncio.get_running_loop()
            and bool(self.client.reachable)
            and self._reach.cluster_spec.cluster_uuid == cluster_ref.cluster_spec.uuid
            and self._settings == cluster_ref.settings
            and not self.client.closed
        )

    @property
    def is_loop_closed(self) -> bool:
        """Whether its loop has ended, as after `asyncio.run`, so that it cannot end itself."""
        return self._loop.is_closed()

    def acquire(self) -> None:
        """Another handle uses it."""
        if self._ending is not None:
            self._ending.cancel()
            self._ending = None

    def release(self) -> None:
        """The handle is closed or gone; from any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._released)

    def _released(self) -> None:
        if in_worker() and not self.client.closed:
            self._begin(self.client.end_claims())
            self._ending = self._loop.call_later(KEEP_S, self._end)
            _pool.append(self)
        else:
            self._begin(self._close())

    def _end(self) -> None:
        _pool.remove(self)
        self._begin(self._close())

    async def _close(self) -> None:
        await self._until_loop_ends.aclose()

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._work.add(task)
        task.add_done_callback(self._work.discard)

    # --- finding the members ----------------------------------------------------------------------

    async def _find_addresses(self) -> Mapping[PeerId, Address]:
        cluster_spec = self._reach.cluster_spec
        try:
            return await self._reach.find_addresses()
        except ClusterLost:
            raise
        except Unavailable as error:
            name = cluster_spec.name
            if cluster_spec.secret or await cluster_exists(name):
                raise
            raise ClusterLost(
                f"cluster {name!r} of this handle ({cluster_spec.uuid}) is no longer running: it "
                "was stopped or destroyed since the handle was sent; call "
                f"raycons.start({name!r}), then raycons.connect({name!r}) to get a new handle"
            ) from error


async def _closing(client: AsyncClient) -> AsyncGenerator[None]:
    try:
        yield
    finally:
        await client.close()


_pool: list[PooledClient] = []


def client_for(cluster_ref: ClusterReference) -> PooledClient:
    """The client for a new handle with this cluster reference, on the running loop."""
    for spare in [*_pool]:  # loops in other threads add and remove theirs meanwhile
        if spare.is_loop_closed:
            with contextlib.suppress(ValueError):  # another thread has removed it
                _pool.remove(spare)
        elif spare.matches(cluster_ref):
            _pool.remove(spare)
            spare.acquire()
            return spare
    return PooledClient(cluster_ref)


os.register_at_fork(after_in_child=_pool.clear)  # their connections belong to the parent
