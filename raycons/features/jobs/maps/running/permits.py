"""Has the workers of a batch return their stock of a limiter's permits before they are killed.

The stock of a killed process counts as used. So a worker keeps one only while it has a leased key.
Before the coordinator ends workers that have such keys, it writes a recall, which they watch, and
waits until they have deleted them. Batches without a limiter pay for one read, at their end.
"""

import asyncio
from contextlib import suppress

from raycons.errors import RayconsError
from raycons.features.jobs.maps.storage.keys import BORROWERS, RECALLS
from raycons.features.jobs.maps.storage.leased_keys import LeasedKey
from raycons.features.kv.handle import AsyncKv
from raycons.features.rate_limits.loans import return_unused_permits
from raycons.runtime.client.background import background
from raycons.runtime.client.shell import AsyncClient

RECALL_S = 3.0  # how long the coordinator waits; a unit may hold the GIL
POLL_S = 0.02


class PermitStock:
    """The stock of this process, while it works for one batch."""

    def __init__(self, client: AsyncClient, id: str) -> None:
        self._client = client
        self._id = id
        self._is_serving = False
        self._is_registered = False

    def may_keep(self) -> bool:
        """Whether the coordinator would recall it; else it will soon. From any thread."""
        if not self._is_serving:
            self._is_serving = True
            asyncio.run_coroutine_threadsafe(self._serve(), background().loop)
        return self._is_registered

    async def _serve(self) -> None:
        kv: AsyncKv[bytes] = AsyncKv(self._client, "bytes")
        key = LeasedKey(self._client, BORROWERS, self._id)
        recall = RECALLS + self._id.encode()
        with suppress(RayconsError):  # as good as a recall
            before = await kv.range(prefix=recall)
            if not before:  # else one is under way, which may have missed this process
                await key.begin()
                self._is_registered = True
                async for _ in kv.watch(key=recall, after=before.revision):
                    break
        self._is_registered = False
        await asyncio.to_thread(return_unused_permits)
        await key.end()
        await asyncio.sleep(RECALL_S)  # in which the process is killed, if at all
        self._is_serving = False


async def recall_permits(client: AsyncClient, id: str) -> None:
    """Wait until the workers of a batch have no stock, for `RECALL_S` at most."""
    kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
    borrowers = BORROWERS + id.encode() + b"/"
    with suppress(RayconsError, TimeoutError):
        async with asyncio.timeout(RECALL_S):
            if await kv.range(prefix=borrowers, limit=1, counted=False):
                await kv.put(RECALLS + id.encode(), b"", ttl=RECALL_S)
                while await kv.range(prefix=borrowers, limit=1, counted=False):  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
