"""A worker whose CPU Ray cannot take back lends it, while its units wait for raycons.

The lender stores a leased key. A batch for which Ray has no CPU then runs one worker that asks for
none. That worker lends its place in turn, so maps can nest to any depth.
"""

import asyncio
import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from raycons.errors import RayconsError
from raycons.features.jobs.maps.running.ray_options import missing_resources
from raycons.features.jobs.maps.storage.keys import LENDERS
from raycons.features.jobs.maps.storage.leased_keys import LeasedKey
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.background import background
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.transport.threads import call_in_thread
from raycons.util import thread_locks

LOOK_S = 1.0  # between two looks for a lender, and the timeout of one
NO_CPU = {"num_cpus": 0}

# By lender. Nested batches have one coordinator; if two take the same CPU, a host is a bit busier.
_loans: dict[bytes, CpuLoan] = {}


class CpuLender:
    """This process as a lender; safe from any thread."""

    def __init__(self, client: AsyncClient) -> None:
        self._key = LeasedKey(client, LENDERS, secrets.token_hex(8))
        self._waits = 0
        self._counting, self._storing = thread_locks.Lock(), asyncio.Lock()

    def count_waits(self, change: int) -> None:
        """A long wait has begun (1), or has ended (-1)."""
        with self._counting:
            self._waits += change
        asyncio.run_coroutine_threadsafe(self._store(), background().loop)

    async def _store(self) -> None:
        async with self._storing:
            with suppress(RayconsError):  # the unit's own call raises it, too
                await (self._key.begin() if self._waits else self._key.end())


class CpuLoan:
    """The CPU that one batch has borrowed, if any."""

    def __init__(self, client: AsyncClient, is_in_use: Callable[[], bool]) -> None:
        """Another batch may take the CPU over unless `is_in_use`."""
        self._kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        self._is_in_use = is_in_use
        self._lender = b""
        self._looked_at = 0.0

    @property
    def is_active(self) -> bool:
        return _loans.get(self._lender) is self

    def end(self) -> None:
        if self.is_active:
            del _loans[self._lender]

    async def update(self, options: Mapping[str, Any], now: float) -> None:
        """Have a CPU on loan as long as it is lent, and is all that Ray lacks for a worker."""
        if now - self._looked_at < LOOK_S:
            return
        self._looked_at = now
        with suppress(Exception):  # without the cluster or Ray's head, all stays as it is
            async with asyncio.timeout(LOOK_S):
                keys = await self._kv.range(prefix=LENDERS, keys_only=True)
                lenders = {each.key.rpartition(b"/")[0] for each in keys}
                is_needed = bool(lenders) and await call_in_thread(lambda: _lacks_only_cpu(options))
            if not is_needed or self._lender not in lenders:
                self.end()
            if is_needed and not self.is_active:
                for lender in lenders:
                    if lender not in _loans or not _loans[lender]._is_in_use():
                        self._lender, _loans[lender] = lender, self
                        break


def _lacks_only_cpu(options: Mapping[str, Any]) -> bool:
    import ray

    untyped: Any = ray
    free = untyped.available_resources()
    return bool(missing_resources(options, free)) and not missing_resources(
        {**options, **NO_CPU}, free
    )
