"""The status shows what is known soon: silent hosts are named, and Ray's head is not needed."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
import ray

import raycons
from raycons.features.api import without_ray
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster import member_statuses
from raycons.runtime.cluster.member_statuses import PortState, with_port_state
from raycons.runtime.transport.contract import Address
from tests.runtime.client import cluster as fakes
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy, serving_voters
from tests.waiting import eventually

AT = Address("10.0.0.3", 7000)


@pytest.mark.parametrize(
    ("state", "port_state", "shown"),
    [
        ("gone", PortState.SILENT, "unreachable"),  # Ray takes a host that was cut off for dead
        ("gone", PortState.CLOSED, "gone"),
        ("gone", PortState.OPEN, "unreachable"),
        ("gone", PortState.UNKNOWN, "gone"),
        ("unreachable", PortState.CLOSED, "unreachable"),  # Ray restarts its process
    ],
)
def test_a_silent_host_is_distinguished_from_a_lost_process(
    state: str, port_state: PortState, shown: str
) -> None:
    said = with_port_state({"id": 3, "state": state, "reason": "because"}, port_state, AT)
    assert said["state"] == shown
    assert ("10.0.0.3" in said["reason"]) == (port_state is PortState.SILENT)


def test_a_silent_member_does_not_delay_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    async def silence(at: Address | None, within_s: float) -> PortState:
        return PortState.SILENT if at == fakes.ADDRESSES[3] else PortState.OPEN

    monkeypatch.setattr(member_statuses, "_probe_port", silence)
    monkeypatch.setattr(member_statuses, "REST_S", 0.01)
    members = fakes.Cluster()
    members.alive = {1, 2}

    async def ask() -> Any:
        client = AsyncClient(members.transport, fakes.ADDRESSES)
        try:
            async with asyncio.timeout(30):
                return await member_statuses.collect_statuses(client, None, (), longest_s=3600.0)
        finally:
            await client.close()

    said = asyncio.run(ask())
    assert {id: each["state"] for id, each in said.items()} == {
        1: "serving",
        2: "serving",
        3: "unreachable",
    }
    assert said[3]["reason"] == "its host, here, is not responding"


def test_a_busy_member_behind_closed_ports_has_time_to_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def ask() -> Any:
        tried = asyncio.Event()

        async def silence(at: Address | None, within_s: float) -> PortState:
            tried.set()
            return PortState.SILENT

        async def inspect(id: int, timeout_s: float) -> dict[str, Any]:
            if id == 3:
                await tried.wait()
                await asyncio.sleep(0.01)
            return {"id": id, "pid": id}

        monkeypatch.setattr(member_statuses, "_probe_port", silence)
        client: Any = SimpleNamespace(members=fakes.ADDRESSES, inspect=inspect)
        return await member_statuses.collect_statuses(client, None, (), longest_s=3600.0)

    said = asyncio.run(ask())
    assert {each["state"] for each in said.values()} == {"serving"}


def test_a_long_election_timeout_gives_distant_hosts_time_to_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def probe(host: str, port: int) -> None:
        if (host, port) == fakes.ADDRESSES[3]:
            await asyncio.sleep(0.01)

    async def inspect(id: int, timeout_s: float) -> dict[str, Any]:
        await asyncio.sleep(0.05 if id == 3 else 0)
        return {"id": id, "pid": id}

    for name in ("SOON_S", "PROBE_S", "REST_S"):
        monkeypatch.setattr(member_statuses, name, 0.001)
    monkeypatch.setattr(member_statuses, "probe", probe)
    client: Any = SimpleNamespace(members=fakes.ADDRESSES, inspect=inspect)
    said = asyncio.run(member_statuses.collect_statuses(client, None, (), 60.0, 30.0))
    assert {each["state"] for each in said.values()} == {"serving"}


@pytest.mark.parametrize("storage", ["disk", pytest.param("memory", marks=pytest.mark.long)])
def test_a_member_of_this_host_shows_the_cluster_without_ray(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch, storage: str
) -> None:
    cluster = cluster_factory.start(storage=storage)
    eventually(is_healthy(cluster), within_s=20, what="all three serve")
    monkeypatch.setenv("RAYCONS_HOME", str(cluster_factory.root))
    assert cluster_factory.name not in without_ray.running_local_clusters()  # Ray's head answers
    monkeypatch.setattr(without_ray, "unreachable_head", lambda: "10.0.0.9:6379")
    assert (
        cluster_factory.name not in without_ray.running_local_clusters()
    )  # the silent one is of another Ray
    head = ray.get_runtime_context().gcs_address
    monkeypatch.setattr(without_ray, "unreachable_head", lambda: head)
    monkeypatch.setattr(without_ray, "is_alive", lambda _: False)
    shown = without_ray.running_local_clusters()[cluster_factory.name].status()
    usual = cluster.status()
    assert serving_voters(shown) == [1, 2, 3]
    assert (shown.leader, shown.tolerates) == (usual.leader, 1)
    assert [each.pid for each in shown.replicas] == [each.pid for each in usual.replicas]
    assert f"{head}, is not responding" in shown.notes[0]
    raycons.stop(cluster_factory.name)
    assert cluster_factory.name not in without_ray.running_local_clusters()
