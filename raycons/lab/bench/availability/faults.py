"""Injects the faults of a failover trial into the member that serves the clients.

As in an `Experiment`, clients still reach a partitioned member, and a killed member of a temporary
cluster stays down until the trial ends.
"""

import asyncio
import contextlib
import os
from typing import Literal

import msgspec

from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG
from raycons.lab.bench.harness.clocks import Alignment, align_with
from raycons.lab.chaos.agents import CALL_TIMEOUT_S, NodeAgent
from raycons.lab.chaos.faults import (
    Fault,
    LastingKill,
    Partition,
    agent_beside,
    serving_member,
    wait_until_healthy,
)
from raycons.lab.chaos.kinds import KINDS, FaultContext, select_kinds
from raycons.lab.chaos.nodes import Nodes
from raycons.lab.chaos.target import ClusterUnderTest, may_lead, running_members
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.ray_support.killing import kill_process

FaultKind = Literal["kill", "pause", "partition", "transfer", "node"]
SIGNAL_FAULTS: tuple[FaultKind, ...] = ("kill", "pause")
RECOVERY_TIMEOUT_S = 120.0  # Ray takes 15 s to notice the loss of a node, and more to start one


class LeaderFaultInjector:
    """Injects one kind of fault, each time into the member that currently serves the clients.

    Args:
        cluster: the cluster to test.
        kind: a name of `raycons.lab.chaos.kinds`.
        replicas: how many serve when the cluster is complete.
        nodes: the cluster's nodes, if one is to be killed.

    Raises BadArgument if this fault is not possible for the cluster.
    """

    def __init__(
        self, cluster: AsyncCluster, kind: FaultKind, replicas: int, nodes: Nodes | None = None
    ) -> None:
        # A member in memory can be killed, too: clients do not wait for the one that replaces it.
        settings = msgspec.structs.replace(cluster.cluster_spec.settings, storage="disk")
        select_kinds([kind], settings, on_own_nodes=nodes is not None)
        self._cluster = cluster
        self._kind = kind
        self._replicas = replicas
        self._nodes = nodes
        self._agents: dict[str, NodeAgent] = {}
        self._target = ClusterUnderTest(cluster, nodes)

    async def status(self) -> ClusterStatus:
        return await self._cluster.status()

    async def clocks(self, status: ClusterStatus) -> dict[int, Alignment]:
        """The clocks of the members that report their roles, except for silent ones."""
        import ray

        found = {}

        async def align(id: int) -> None:
            with contextlib.suppress(ray.exceptions.RayError, ValueError, TimeoutError):
                async with asyncio.timeout(CALL_TIMEOUT_S):
                    found[id] = await align_with(await self._target.member(id))

        await asyncio.gather(*(align(one.id) for one in status.replicas if one.role_changes))
        return found

    async def wait_until_healthy(self) -> ClusterStatus:
        """Wait until all replicas serve. Raises ClusterError if that takes too long."""
        return await wait_until_healthy(self.status, self._replicas, timeout_s=RECOVERY_TIMEOUT_S)

    async def wait_until_ready(self) -> ClusterStatus:
        """Wait until all replicas serve, and the fault is possible for the one that serves clients.

        Raises ClusterError if that takes too long.
        """
        status = await self.wait_until_healthy()
        able = (
            one.id for one in running_members(status) if may_lead(one) and self._can_inject(one)
        )
        heir = next(able, status.server)
        if heir == status.server:
            if self._kind in SIGNAL_FAULTS:  # the start of an agent is no part of the failover
                server = serving_member(status)
                self._agents[server.node] = agent_beside(server)
                await self._agents[server.node].call(os.getpid)
            return status
        if status.protocol in WITH_A_LOG:
            await self._cluster.transfer_leader(heir)
            return await self.wait_until_healthy()
        await self._restart(status.server)
        return await self.wait_until_ready()

    async def _restart(self, replica: int) -> None:
        """Restart the replica that serves clients, so that they change to another one."""
        import ray

        with contextlib.suppress(ray.exceptions.RayActorError):  # it is restarting already
            await kill_process(await self._target.member(replica))

    def _can_inject(self, replica: ReplicaStatus) -> bool:
        return self._nodes is None or replica.node in self._nodes.killable()

    def make(self, status: ClusterStatus) -> Fault:
        """Create the fault for the member that serves clients in this status, without injecting it.

        Raises Unavailable if no member does, and ClusterError if the fault is not possible for it.
        """
        settings, server = self._cluster.cluster_spec.settings, serving_member(status)
        # A member in memory never returns.
        if self._kind == "kill" and settings.runner and settings.path and status.storage == "disk":
            return LastingKill(server, settings.path)
        if self._kind == "partition":
            return Partition(status.name, server.id, clients=False)
        return KINDS[self._kind].make(FaultContext(self._target, status, server, draw=0.0))
