"""The cluster under test; after a full stop it has a new handle."""

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any

from raycons.aio import AsyncCluster
from raycons.errors import RayconsError
from raycons.features.api.lifecycle import start_cluster, stop_cluster
from raycons.lab.chaos.hosts import Hosts
from raycons.lab.chaos.nodes import Nodes
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

if TYPE_CHECKING:
    from raycons.lab.chaos.etcd_client import EtcdClient

START_TIMEOUT_S = 60.0
CALL_TIMEOUT_S = 5.0  # a member without an answer in this time is dead, stopped or restarting


class ClusterUnderTest:
    """A cluster under test, with its current handle.

    Args:
        cluster: a handle, which the caller closes.
        nodes: the cluster's nodes, if they may be killed.
        hosts: the cluster's hosts, if they may be disconnected.
    """

    def __init__(
        self, cluster: AsyncCluster, nodes: Nodes | None = None, hosts: Hosts | None = None
    ) -> None:
        self._first = cluster
        self.nodes = nodes
        self.hosts = hosts
        self.cluster = cluster
        self.cluster_spec = cluster.cluster_spec
        self.etcd: EtcdClient | None = None  # if the load goes through the gateways

    @property
    def name(self) -> str:
        return self.cluster_spec.name

    def kv(self) -> Any:
        """The store through the current handle; raises Closed while the cluster is stopped."""
        return self.cluster.kv()

    def workload_kv(self) -> Any:
        """As `kv`, but through the gateways if the load uses them."""
        return self.etcd or self.kv()

    async def gateway_error(self, status: ClusterStatus) -> str:
        """Why a gateway does not serve; "" if all do, or if the load uses none."""
        if self.etcd is None:
            return ""
        return await self.etcd.add_gateways(status.etcd) if status.etcd else "it has no gateways"

    async def status(self) -> ClusterStatus:
        """The cluster's status through the current handle."""
        return await self.cluster.status()

    async def member(self, replica: int) -> Any:
        """The actor of a member; raises ValueError if there is none."""
        import ray

        name = member_name(self.name, replica)
        return await asyncio.to_thread(lambda: ray.get_actor(name, namespace=NAMESPACE))

    async def stop(self) -> None:
        """Stop all members in order; this closes all handles of this process."""
        await stop_cluster(self.name, destroy=False, path=self.cluster_spec.settings.path)

    async def start(self) -> None:
        """Start the members from their disks, if they do not run, and use a new handle."""
        before = self.cluster
        self.cluster = await start_cluster(
            self.name, self.cluster_spec.settings, timeout_s=START_TIMEOUT_S
        )
        if before is not self._first:
            await before.close()

    async def heal_members(self) -> None:
        """End the network and disk faults of all members that answer."""
        import ray

        if not self.cluster_spec.settings.fault_injection:
            return
        with contextlib.suppress(RayconsError):
            for replica in (await self.status()).replicas:
                with contextlib.suppress(ValueError, TimeoutError, ray.exceptions.RayError):
                    member = await self.member(replica.id)
                    async with asyncio.timeout(CALL_TIMEOUT_S):
                        await member.fault.remote(False)
                        await member.slow_disk.remote(0.0)

    async def close(self) -> None:
        """Close the handle, unless it is the caller's."""
        if self.cluster is not self._first:
            await self.cluster.close()


def running_members(status: ClusterStatus) -> list[ReplicaStatus]:
    """The running members; the first is the leader or, without one, the member that clients use."""
    serving = [one for one in status.members if one.state == "serving"]
    return sorted(serving, key=lambda one: (one.id != status.server, one.id))


def transfer_candidates(status: ClusterStatus, taken: frozenset[int] = frozenset()) -> list[int]:
    """The members outside `taken` to which leadership can be transferred."""
    aside = {status.leader, *taken}
    return [one.id for one in running_members(status) if one.id not in aside and may_lead(one)]


def may_lead(member: ReplicaStatus) -> bool:
    """Whether leadership can be transferred to this member."""
    return member.duty in ("all", "proposer")
