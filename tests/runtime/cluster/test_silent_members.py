"""A start or stop does not overlook members that are restarting and cannot answer."""

import asyncio
import os
import signal
from types import SimpleNamespace
from unittest import mock

import pytest
import ray

import raycons
from raycons import errors
from raycons.features.api import members
from raycons.features.api.handle import connect_cluster
from raycons.runtime.cluster import member_actors
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.member.ray_support import killing
from raycons.runtime.member.ray_support.naming import NAMESPACE, supervisor_name
from raycons.runtime.system.processes import has_ended
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory

pytestmark = pytest.mark.timeout(120)


def kill_members(cluster: raycons.Cluster) -> None:
    for replica in cluster.status().replicas:
        os.kill(replica.pid, signal.SIGKILL)


def test_silence_is_not_absence(monkeypatch: pytest.MonkeyPatch) -> None:
    async def silent(*_: object) -> dict[int, object]:
        return {}

    monkeypatch.setattr(member_actors, "find_members", silent)
    monkeypatch.setattr(member_actors, "running_members", lambda name: [1, 3])
    with pytest.raises(
        errors.MembersMissing, match=r"'prod' is responding, although replicas \[1, 3\]"
    ):
        asyncio.run(member_actors.find_member_actors("prod"))
    with pytest.raises(errors.Unavailable, match="starting, paused or overloaded"):
        asyncio.run(connect_cluster("prod", timeout_s=0.2))
    monkeypatch.setattr(member_actors, "running_members", lambda name: [])
    assert asyncio.run(member_actors.find_member_actors("prod")) is None


def test_a_start_finds_the_cluster_whose_members_are_starting_anew(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(replicas=1)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    supervisor = ray.get_actor(supervisor_name(cluster_factory.name), namespace=NAMESPACE)
    ray.kill(supervisor, no_restart=False)  # with all it knew
    kill_members(cluster)
    again = cluster_factory.start(replicas=1)
    # So it was given the secret that the members have.
    assert recordings.wrap(again.kv()).get("a") == b"1"
    assert kv.get("a") == b"1"
    assert again.add_member() == 2  # and so was the supervisor


@pytest.mark.long
def test_a_stop_ends_members_that_are_starting_anew(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(replicas=1)
    recordings.wrap(cluster.kv()).put("a", b"1")
    kill_members(cluster)
    raycons.stop(cluster_factory.name)
    assert running_members(cluster_factory.name) == []
    assert recordings.wrap(cluster_factory.start(replicas=1).kv()).get("a") == b"1"


def test_kill_member_returns_when_the_process_is_dead(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(fault_injection=True)
    running, paused, _ = cluster.status().replicas
    cluster.kill_member(running.id)
    assert has_ended(running.pid)
    os.kill(paused.pid, signal.SIGSTOP)
    cluster.kill_member(paused.id, timeout=60)
    assert has_ended(paused.pid)


def test_kill_member_spares_the_next_process(monkeypatch: pytest.MonkeyPatch) -> None:
    async def report_the_death_late(_: object) -> None:
        await asyncio.sleep(2 * killing.UNRESPONSIVE_S)  # Ray has restarted the member by then
        raise ray.exceptions.RayActorError

    actor = SimpleNamespace(
        __ray_ready__=SimpleNamespace(remote=mock.AsyncMock()),
        __ray_call__=SimpleNamespace(remote=report_the_death_late),
    )
    monkeypatch.setattr(killing, "UNRESPONSIVE_S", 0.05)
    monkeypatch.setattr(members, "actor_named", lambda name: actor)
    monkeypatch.setattr(ray, "kill", lambda *_, **__: pytest.fail("killed a second time"))
    asyncio.run(members.AsyncMembership.kill_member(mock.Mock(), 1))
