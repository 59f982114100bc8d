"""Announces this process as a coordinator, so that resolvers leave its transactions to it.

The announcement is a key under a lease, which ends soon after the process. It only prevents
unnecessary aborts: the outcome of a transaction depends only on the decision in the cluster.
"""

import asyncio
import contextlib
import math
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence

from raycons.consensus.commitment.names import CoordinatorId, TransactionId, new_transaction
from raycons.consensus.commitment.recovery import CLOCKS_S
from raycons.errors import RayconsError
from raycons.features.locks.lease import AsyncLease
from raycons.features.transactions.participants import Participant
from raycons.features.transactions.records import COORDINATOR_BYTES, TransactionRecords
from raycons.features.transactions.registry import DatabaseRegistry, ReachabilityCheck
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime

TTL_S = 3.0  # how long a coordinator counts as alive after its whole host has become silent
REMEMBER_EVERY_S = CLOCKS_S / 2  # the cluster must know it until its transactions are `forgotten`

StartResolver = Callable[[], Awaitable[ReachabilityCheck]]


class CoordinatorRegistration:
    """Announces this process to one cluster, and creates the ids of its transactions."""

    def __init__(self, client: AsyncClient, start_resolver: StartResolver) -> None:
        self.records = TransactionRecords(client)
        self._client = client
        self._start_resolver = start_resolver
        # None: it was not started from here.
        self._resolver_reaches: ReachabilityCheck | None = None
        self._id: CoordinatorId = ""
        self._lease: AsyncLease | None = None
        self._last: TransactionId = ""
        self._remembered_at = -math.inf  # when the cluster last noted `_id`
        self._databases = DatabaseRegistry(self.records)
        self._is_announced = False  # and archived, if the cluster has an archive
        self._changing = asyncio.Lock()

    async def begin(self, participants: Sequence[Participant], timeout_s: float) -> TransactionId:
        """Begin a transaction that others can finish; returns its id.

        Before it returns, the resolver has reached the databases, and the cluster has stored how,
        and that this process is alive. `timeout_s` limits each request to the cluster. Raises
        Unavailable if the resolver has never reached a database, and warns if it no longer does.
        """
        databases = self._databases
        entered = self._is_announced and self._is_listed() and databases.lockouts.is_watching
        if (
            not entered
            or self._needs_remembering()
            or any([await databases.is_due(each) for each in participants])
        ):
            async with self._changing:
                await self._announce(participants, timeout_s)
        databases.warn_of_unreachable(participants)
        self._last = new_transaction(self._id, self._last, time.time_ns() // 1_000_000)
        return self._last

    async def _announce(self, participants: Sequence[Participant], timeout_s: float) -> None:
        self._is_announced = False
        if self._resolver_reaches is None:
            async with asyncio.timeout(timeout_s):
                self._resolver_reaches = await self._start_resolver()
        await self._register(timeout_s)
        for each in participants:
            if await self._databases.is_due(each):
                await self._databases.register(each, self._resolver_reaches, timeout_s)
        await self._register(timeout_s)  # the lease may have ended meanwhile
        # A cluster that continues from its archive must start a resolver, and know the databases.
        await self.records.archived(timeout_s)
        self._is_announced = True

    def _is_listed(self) -> bool:
        return self._lease is not None and not self._lease.lost.is_set()

    def _needs_remembering(self) -> bool:
        return boottime() - self._remembered_at > REMEMBER_EVERY_S

    async def _register(self, timeout_s: float) -> None:
        """Have the cluster list this process, and follow the resolver's lockouts meanwhile."""
        databases = self._databases
        async with asyncio.timeout(timeout_s):
            lease = self._lease
            if lease is None or lease.lost.is_set():
                databases.lockouts.stop()
                lease = self._lease = await self._register_new_id()
            if self._needs_remembering():
                await self.records.remember_coordinator(self._id)
                self._remembered_at = boottime()
            if not databases.lockouts.is_watching:
                await databases.lockouts.start_watching(databases.offers, until=lease.lost)

    async def _register_new_id(self) -> AsyncLease:
        """Have the cluster list this process under a new id, for as long as the lease lasts."""
        # The cluster accepts no decision about earlier ones: begin later, even by a slow clock.
        self._last = await self.records.last_deleted()
        self._id = secrets.token_hex(COORDINATOR_BYTES)
        self._remembered_at = -math.inf
        lease = AsyncLease(self._client.coordinator.leases, TTL_S, None)
        await lease.begin()
        try:
            await self.records.register_coordinator(self._id, lease)
        except BaseException:
            self._revoke_later(lease)
            raise
        return lease

    def invalidate_databases(self) -> None:
        """Store the databases again, because somebody may have had the cluster forget them."""
        self._databases.offers.clear()

    def unregister(self) -> None:
        """Leave all transactions in progress to the resolver; later ones have a new coordinator."""
        self._databases.lockouts.stop()
        lease, self._lease = self._lease, None
        if lease is not None:
            self._revoke_later(lease)

    def _revoke_later(self, lease: AsyncLease) -> None:
        """End a lease without waiting: the cluster may not answer."""
        self._leaving = asyncio.ensure_future(_revoke(lease))


async def _revoke(lease: AsyncLease) -> None:
    with contextlib.suppress(RayconsError):  # nobody renews it, so it ends by itself
        await lease.end()
