"""Tracks whether the cluster has a leader, and gets the status of a member that still answers.

The client's own idea of the leader is not enough: a leader that hangs, or that has lost its quorum,
keeps its connections and sends no news. So the gateway reads twice a second.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from raycons.errors import Overloaded, RayconsError
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.store import RETRY_S, EtcdStore
from raycons.util.tasks import first_completed

PROBE_S = 0.5  # between two reads, and between two questions to a member while a read waits
LEADERLESS_S = 3.0  # without an answer to a read, whatever the members say
_OWN_S = 0.2  # for the gateway's own member; then any other one may answer


class LeaderMonitor:
    """Keeps `EtcdStore.leaderless` up to date while `run` runs."""

    def __init__(self, store: EtcdStore, identity: GatewayIdentity) -> None:
        self._store = store
        self._client = store.client
        self._identity = identity

    async def run(self, outage: Callable[[], None]) -> None:
        """Until the client is closed; calls `outage` after each LEADERLESS_S without a leader."""
        leaderless = self._store.leaderless
        while not self._client.closed:
            await asyncio.sleep(RETRY_S if leaderless.is_set() else PROBE_S)
            asking = asyncio.create_task(self._ask_for_leader())
            try:
                await self._store.revision(LEADERLESS_S)
            except Overloaded:
                leaderless.clear()
            except RayconsError:
                leaderless.set()
                outage()
            else:
                leaderless.clear()
            finally:
                asking.cancel()

    async def _ask_for_leader(self) -> None:
        """While a read waits: a member knows sooner that there is no leader."""
        while not self._store.leaderless.is_set():
            await asyncio.sleep(PROBE_S)
            with contextlib.suppress(RayconsError):
                if not (await self.status())["leader"]:
                    self._store.leaderless.set()

    async def status(self, timeout_s: float | None = None) -> dict[str, Any]:
        """That of the member that the gateway speaks for, or else of the first that answers."""
        own, reachable = self._identity.member, self._client.reachable

        async def ask(member: int) -> dict[str, Any]:
            if member != own and own in reachable:
                await asyncio.sleep(_OWN_S)
            return await self._client.inspect(member, timeout_s=timeout_s)

        status = await first_completed(*map(ask, reachable), ask(0))  # 0: one that connects later
        # With separate roles, a replica goes on naming a leader that has lost its quorum.
        return {**status, "leader": 0} if self._store.leaderless.is_set() else status
