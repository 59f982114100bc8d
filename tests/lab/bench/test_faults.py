"""A bench moves the clients to a member that it can harm, if it cannot reach every member."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus


class Leaderless:
    """A cluster whose client asks one member until that restarts, and then the next."""

    name = "leaderless"
    cluster_spec = SimpleNamespace(name=name, settings=ClusterSettings(protocol="caspaxos"))

    def __init__(self) -> None:
        self.asked = 1

    async def status(self) -> ClusterStatus:
        members = (
            ReplicaStatus(id=id, state="serving", term=0, leader=0, pid=id, node=f"node-{id}")
            for id in (1, 2, 3)
        )
        return ClusterStatus(
            name=self.name, uuid="", leader=0, term=0, commit=0, configuration_index=0,
            voters=(1, 2, 3), tolerates=1, storage="disk", protocol="caspaxos", transport="tcp",
            reads="", replicas=tuple(members), asked=self.asked,
        )  # fmt: skip

    async def restart(self, member: int) -> None:
        assert member == self.asked
        self.asked += 1


def test_without_a_leader_clients_are_moved_to_a_node_that_can_be_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def member(target: ClusterUnderTest, replica: int) -> int:
        return replica

    cluster: Any = Leaderless()
    nodes: Any = SimpleNamespace(killable=lambda: {"node-2", "node-3"})
    monkeypatch.setattr(ClusterUnderTest, "member", member)
    monkeypatch.setattr("raycons.lab.bench.availability.faults.kill_process", cluster.restart)

    faults = LeaderFaultInjector(cluster, "node", 3, nodes)
    assert asyncio.run(faults.wait_until_ready()).server == 2
    assert asyncio.run(faults.wait_until_healthy()).server == 2
