"""Stopped clusters are listed, explained and destroyed, with and without a Ray."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.errors import ClusterError, ClusterHeld, ClusterNotFound
from raycons.features.api.lifecycle import stop_cluster
from raycons.runtime.cluster import hosts, joining, lifecycle, listing
from raycons.runtime.cluster.listing import StoredCluster, local_clusters, summaries
from raycons.runtime.cluster.markers import ClusterMarker, write_marker
from raycons.runtime.cluster.store_holders import LockHolder
from raycons.runtime.store import directory
from raycons.runtime.store.host import host_id


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A host without a Ray, where "prod" lies in the usual place and "far" in another."""
    usual, other = tmp_path / "usual", tmp_path / "other"
    monkeypatch.setenv("RAYCONS_HOME", str(usual))
    for name, root, replicas in (("prod", usual, 3), ("far", other, 1)):
        for id in range(1, replicas + 1):
            directory.create(root, cluster_name=name, cluster_id=name, replica=id)
        path = None if root == usual else str(root)
        marker = ClusterMarker(name=name, uuid=name, path=path, hosts=(host_id(root),))
        assert write_marker(marker) == ""

    def no_ray(*cluster: Any) -> None:
        raise ClusterNotFound("Ray is not running here")

    for module in (lifecycle, listing):
        monkeypatch.setattr(module, "join_ray", no_ray)
    return usual


@pytest.mark.slow
def test_stopped_clusters_are_listed_with_their_places(home: Path) -> None:
    far, prod = raycons.clusters()
    assert (prod.name, prod.state, prod.replicas) == ("prod", "stopped", 3)
    assert prod.size_bytes > 0
    assert prod.since is not None
    assert str(home / "prod") in str(prod)
    assert (far.name, far.replicas) == ("far", 1)
    assert str(home.parent / "other" / "far") in far.places[0]


@pytest.mark.slow
def test_what_a_synod_keeps_is_no_cluster(home: Path) -> None:
    directory.create(home, cluster_name="synod-1", cluster_id="1", replica=1)
    assert [each.name for each in raycons.clusters()] == ["far", "prod"]


@pytest.mark.slow
def test_a_stopped_cluster_is_destroyed_without_a_ray(home: Path) -> None:
    raycons.stop("far")  # it is stopped
    for name in ("far", "prod"):
        raycons.stop(name, destroy=True)
    assert raycons.clusters() == ()
    assert not list(home.parent.rglob("replica-*"))
    with pytest.raises(ClusterNotFound, match=r"holds no cluster 'prod'.*set RAY_ADDRESS") as told:
        raycons.stop("prod", destroy=True)
    assert "start" not in str(told.value)


def test_stopping_an_unknown_cluster_does_not_advise_starting_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def nothing(*_: Any) -> None:
        return None

    async def places(name: str) -> set[str | None]:
        return {None}

    monkeypatch.setattr(lifecycle, "running_clusters", lambda: ["prod"])
    monkeypatch.setattr(joining, "running_clusters", lambda: ["prod"])
    monkeypatch.setattr(lifecycle, "actor_named", lambda name: None)
    for step in ("_responsive_members", "kill_members", "_has_data_left"):
        monkeypatch.setattr(lifecycle, step, nothing)
    monkeypatch.setattr(lifecycle, "data_roots", places)
    for step in ("call_in_thread", "stop_gateways", "archives.finish"):
        monkeypatch.setattr(f"raycons.features.api.lifecycle.{step}", nothing)
    with pytest.raises(ClusterNotFound, match="these do: 'prod'") as told:
        asyncio.run(stop_cluster("default", destroy=False, path=None))
    assert "start" not in str(told.value)


@pytest.mark.slow
def test_nothing_is_destroyed_that_only_other_hosts_can_finish(home: Path) -> None:
    write_marker(ClusterMarker(name="prod", uuid="prod", hosts=("h7",)))
    with pytest.raises(ClusterError, match=r"1 other host\(s\) also hold its data"):
        raycons.stop("prod", destroy=True)
    assert len(list((home / "prod").glob("replica-*"))) == 3


@pytest.mark.slow
def test_what_another_ray_runs_is_listed_so_and_not_destroyed(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    holder = LockHolder(pid=7, since=1.0, ray="192.0.2.7:6379")
    monkeypatch.setattr(listing, "lock_holder_of", lambda store: holder)
    assert [each.state for each in raycons.clusters()] == ["elsewhere", "elsewhere"]
    with pytest.raises(ClusterHeld, match=r"RAY_ADDRESS=192\.0\.2\.7:6379"):
        raycons.stop("prod", destroy=True)
    assert len(list((home / "prod").glob("replica-*"))) == 3


@pytest.mark.slow
def test_a_cluster_on_several_hosts_is_counted_once(home: Path) -> None:
    prod = next(each for each in local_clusters() if each.name == "prod")
    twin = StoredCluster(
        **{name: getattr(prod, name) for name in prod.__struct_fields__} | {"host": "h2"}
    )
    far, whole, memory = summaries([*local_clusters(), prod, twin], {"prod": 6, "scratch": 3})
    assert (far.state, whole.state, whole.replicas) == ("stopped", "running", 6)
    assert (memory.name, memory.replicas, memory.size_bytes, memory.places) == ("scratch", 3, 0, ())


def test_a_node_that_keeps_silent_has_not_destroyed_its_data(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def on_every_node(*asked: Any) -> dict[str, Any]:
        return {"n1": ["/data/prod"], "n2": None, "gone": None}

    monkeypatch.setattr(hosts, "on_every_node", on_every_node)
    nodes = [{"NodeID": "n1", "Alive": True}, {"NodeID": "n2", "Alive": True}]
    monkeypatch.setattr(hosts, "ray_nodes", lambda: nodes)
    with pytest.raises(ClusterError, match="nodes n2 did not confirm"):
        asyncio.run(hosts.destroy_everywhere("prod", None))
