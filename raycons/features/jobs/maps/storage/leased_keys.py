"""Keys that show which programs are there for a batch, and end with these programs."""

import asyncio
from contextlib import suppress

from raycons.errors import RayconsError
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.retrying import RETRY_S, retry_until_served
from raycons.runtime.client.shell import AsyncClient

LEASE_S = 30.0  # for a host that is gone; the cluster notices the end of a process at once
END_S = 1.0  # how long to wait until the cluster has deleted the key


class LeasedKey:
    """A key that exists from `begin` to `end`, as long as this client does."""

    def __init__(self, client: AsyncClient, prefix: bytes, id: str) -> None:
        """The key is the prefix, the identity of the batch, a slash and the number of its lease."""
        self._client = client
        self._prefix = prefix + id.encode() + b"/"
        self._lease: AsyncLease | None = None
        self._is_wanted = False

    async def begin(self) -> None:
        """Store the key, unless this was done."""
        if not self._is_wanted:
            self._is_wanted = True
            try:
                await retry_until_served(self._put)
            except BaseException:
                self._is_wanted = False
                raise

    async def end(self) -> None:
        """Delete the key, in the background if the cluster is slow."""
        lease, self._lease, self._is_wanted = self._lease, None, False
        if lease is not None:
            with suppress(RayconsError):
                await lease.end(timeout=END_S)

    async def _put(self) -> None:
        if self._lease is None:
            lease = AsyncLease(self._client.coordinator.leases, LEASE_S, self._put_again)
            await lease.begin()
            self._lease = lease
        if self._is_wanted:
            kv: AsyncKv[bytes] = AsyncKv(self._client, "bytes")
            await kv.put(self._prefix + b"%d" % self._lease.id, b"", lease=self._lease)
        else:
            await self.end()

    async def _put_again(self, reason: str) -> None:
        """The lease is lost: the cluster was out of reach, or the client is closing."""
        self._lease = None
        await asyncio.sleep(RETRY_S)
        if self._is_wanted and not self._client.closed:
            with suppress(RayconsError):
                await retry_until_served(self._put)
