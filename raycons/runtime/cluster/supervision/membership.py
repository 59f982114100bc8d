"""Finds or creates the members of one cluster, and adds new ones; for its supervisor."""

import asyncio
import contextlib
import logging
import os
import re
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.errors import (
    ClusterError,
    ClusterExists,
    ClusterHeld,
    MembersMissing,
    NotApplied,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import open_client
from raycons.runtime.cluster.hosts import HostReport, ineligible, inspect_hosts
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors, find_member_actors
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.cluster.status import is_lost_in_memory
from raycons.runtime.cluster.store_holders import lock_cluster
from raycons.runtime.cluster.supervision.creation import create_cluster
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.cluster.supervision.interrupted_start import clear_interrupted_start
from raycons.runtime.cluster.supervision.opening import (
    check_same_settings,
    create_or_resume,
    raise_name_in_use,
)
from raycons.runtime.cluster.supervision.repair import DowntimeTracker, Rebalancer
from raycons.runtime.cluster.supervision.stray_stores import StrayStores
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import AddLearner, MembershipChanged, ReserveId
from raycons.runtime.member.spec import MemberInfo
from raycons.runtime.transport.contract import PeerId

log = logging.getLogger(__name__)

POLL_S = 1.0  # between two checks of the members
SURVEY_S = 5.0  # between two checks of the same hosts, while something is missing
CHANGE_S = 30.0  # for one change of the configuration to commit


class MemberManager:
    """The member actors of a supervisor, and its reports of hosts."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._actors: MemberActors | None = None
        self._lock: int | None = None  # keeps other Rays on this host from running the cluster
        self._client: AsyncClient | None = None
        self._changing = asyncio.Lock()  # creation, repair and manual changes happen one at a time
        self._losses = DowntimeTracker()
        self._moves = Rebalancer()
        self._strays = StrayStores()
        self._hosts: list[HostReport] = []
        self._surveyed_at = float("-inf")
        self._nodes: frozenset[str] = frozenset()  # that Ray had before the last check of the hosts
        self._stopping = False
        self.waits_for = ""  # during a start; see `start_notice`

    # --- the members ------------------------------------------------------------------------------

    async def _open_cluster(
        self,
        settings: ClusterSettings,
        deadline: float,
        asked: Collection[str] = COMPARED,
        may_create: bool = True,
    ) -> MemberActors:
        """Find or start the members; retries, because their hosts may still join Ray."""
        self.waits_for = "its members to start"
        while True:
            try:
                async with self._changing:
                    return await self._find_or_create(settings, asked, may_create)
            except ClusterHeld:
                raise
            except MembersMissing as error:
                if boottime() + POLL_S >= deadline:
                    raise
                # The rest of the error is advice for a start that has given up.
                self.waits_for = f"hosts: {re.split(r'; |[.] ', str(error))[0]}"
            await asyncio.sleep(POLL_S)

    async def _find_or_create(
        self, settings: ClusterSettings, asked: Collection[str], may_create: bool
    ) -> MemberActors:
        if (actors := await self._find_usable()) is not None:
            compared = [each for each in COMPARED if each in asked]
            check_same_settings(
                self._name, actors.cluster_spec.settings, settings, compared, "is running"
            )
            return actors
        return await self._brought_up(
            settings,
            lambda hosts: create_or_resume(self._name, settings, hosts, asked, None, may_create),
        )

    async def _restore(self, settings: ClusterSettings, seed: InitialState) -> MemberActors:
        """A new cluster with the state of a backup; raises ClusterExists if there is one."""
        async with self._changing:
            if await self._find_usable() is not None:
                raise_name_in_use(self._name, "is running")
            start = partial(create_or_resume, self._name, settings, seed=seed)
            return await self._brought_up(settings, start)

    async def _founded(self, cluster_spec: ClusterSpec, seed: InitialState) -> MemberActors:
        """New members with this identity; raises ClusterExists if a cluster runs."""
        async with self._changing:
            self._stopping = False
            if await self._find_running() is not None:
                raise ClusterExists(
                    f"another program has started cluster {self._name!r} in the meantime"
                )
            start = partial(create_cluster, cluster_spec, seed=seed)
            return await self._brought_up(cluster_spec.settings, start)

    async def _brought_up(
        self,
        settings: ClusterSettings,
        bring_up: Callable[[list[HostReport]], Awaitable[MemberActors]],
    ) -> MemberActors:
        """Start the members on the living hosts; if that fails, another Ray here can do so."""
        await self._lock_cluster(settings)
        try:
            self._actors = await bring_up(await self._inspect_hosts(settings))
        except BaseException:
            if self._lock is not None:
                os.close(self._lock)
                self._lock = None
            raise
        return self._actors

    async def _lock_cluster(self, settings: ClusterSettings) -> None:
        """Keep other Rays on this host from running the cluster.

        Clusters in memory share nothing, so each Ray can have its own, as parallel tests expect.
        """
        if settings.storage == "disk" and self._lock is None:
            self._lock = await asyncio.to_thread(lock_cluster, self._name)

    async def _find_running(self) -> MemberActors | None:
        if self._actors is not None and not await self._any_actor_left(self._actors):
            await self._forget_actors()  # every actor has ended, so the stores decide what to do
        if self._actors is None:
            self._actors = await find_member_actors(self._name)
        return self._actors

    async def _find_usable(self) -> MemberActors | None:
        """The running members, for a start. First removes a cluster that can never serve."""
        self._stopping = False
        if (actors := await self._find_running()) is None:
            return None
        cluster_spec = actors.cluster_spec
        if cluster_spec.settings.storage == "memory" and is_lost_in_memory(await actors.statuses()):
            log.warning("event=cluster-lost name=%s uuid=%s", self._name, cluster_spec.uuid)
            await actors.close_all()
        elif not await clear_interrupted_start(actors):
            return actors
        await self._forget_actors()
        return None

    async def _forget_actors(self) -> None:
        self._actors = None
        self._losses = DowntimeTracker()
        self._moves = Rebalancer()
        self._strays = StrayStores()
        if self._client is not None:
            await self._client.close()
            self._client = None

    async def _any_actor_left(self, actors: MemberActors) -> bool:
        await actors.refresh()
        statuses = await actors.statuses()
        return any(status["state"] != "gone" for status in statuses.values())

    async def _add(
        self,
        actors: MemberActors,
        host: str,
        present: Configuration,
        based_on: int,
        *,
        replaces: PeerId,
    ) -> PeerId:
        """Create a replica on `host` and let it join; returns its id before it has caught up."""
        node = self._node_of(host)
        if node is None:
            raise ClusterError(f"host {host} is no longer alive")
        reserved = await self._change_members(ReserveId(), based_on)
        id = reserved.value
        before = present.peer(replaces)
        duty = before.duty if before is not None else Duty.ALL
        hosts = [host, *(peer.host for peer in present.peers)]
        try:
            # Both at once, because a host that was cut off delays the second by some seconds.
            made, _ = await asyncio.gather(
                _create_member(actors, id, node, duty), actors.write_markers(hosts)
            )
            client = await self._ensure_client()
            await actors.bootstrap(id, Configuration(peers=(), next_id=0), client.members)
            add = AddLearner(id=id, nonce=made.nonce, host=made.host, voter=True, replaces=replaces)
            # If the outcome of an addition is unknown, the next configuration shows it.
            with contextlib.suppress(OutcomeUnknown):
                await self._change_members(add, reserved.configuration_index)
        except ClusterError, NotApplied, Refused:
            # It certainly did not join. Its id is used up; the next attempt takes another one.
            self._nodes = frozenset()  # check the hosts again, because this one may have failed
            await actors.close([id])
            raise
        return id

    # --- hosts and configuration ------------------------------------------------------------------

    async def _inspect_hosts_if_due(self, settings: ClusterSettings) -> None:
        """Check the hosts again: at once if Ray has gained or lost one, else after some seconds."""
        nodes = await asyncio.to_thread(ray_nodes)
        alive = frozenset(node["NodeID"] for node in nodes if node["Alive"])
        # A check is a task on each node, so an autoscaler would never find its workers idle.
        needless = ineligible(self._hosts) and not any(it.problem for it in self._hosts)
        is_old = boottime() - self._surveyed_at >= SURVEY_S
        if alive != self._nodes or (is_old and not needless):
            self._nodes = alive
            await self._inspect_hosts(settings)

    async def _inspect_hosts(self, settings: ClusterSettings) -> list[HostReport]:
        self._hosts = await inspect_hosts(self._name, settings)
        self._surveyed_at = boottime()
        return self._hosts

    def _node_of(self, host: str) -> str | None:
        return next((each.node for each in self._hosts if each.host == host), None)

    async def _change_members(self, action: Any, based_on: int) -> MembershipChanged:
        client = await self._ensure_client()
        return await client.change_members(action, based_on=based_on, timeout_s=CHANGE_S)

    async def _ensure_client(self) -> AsyncClient:
        actors = self._actors
        if actors is None:
            raise Unavailable(f"cluster {self._name!r} has no members at present")
        if self._client is None:
            self._client = await open_client(actors.cluster_spec)
        return self._client


async def _create_member(actors: MemberActors, id: PeerId, node: str, duty: Duty) -> MemberInfo:
    """Create a member's actor, and its store."""
    await actors.spawn(id, node, duty)
    return await actors.create_store(id)
