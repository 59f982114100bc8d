"""A host that returns gets its replica back, and the stores of former members are reported."""

import asyncio
import math
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.cluster.hosts import HostReport, StoreReport
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision import membership, stray_stores, supervising
from raycons.runtime.cluster.supervision.repair import ReplaceReplica, RestartReplica
from tests.runtime.cluster.test_nodes import run

GRACE_S = 30.0


def voters(homes: dict[int, str], *joining: Peer) -> Configuration:
    peers = (*(Peer(id, id, Role.VOTER, host=host) for id, host in homes.items()), *joining)
    return Configuration(peers, next_id=max(peer.id for peer in peers) + 1)


class Scene:
    """A supervisor whose Ray is a few dicts. The node "c1" is the first boot of host "c"."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 0.0
        self.configuration = voters({1: "a", 2: "b", 3: "c"})
        self.states = {1: "serving", 2: "serving", 3: "serving"}
        self.nodes = {"a1", "b1", "c1"}
        self.silent: set[str] = set()
        self.stores = {"a": [1], "b": [2], "c": [3]}
        self.asked: list[str] = []  # the nodes that were searched for stray stores
        self.steps: list[Any] = []
        view = {"id": 1, "commit": 1, "configuration_index": 1}
        for module in (supervising, membership):
            monkeypatch.setattr(module, "boottime", lambda: self.now)
            monkeypatch.setattr(module, "ray_nodes", self._ray_nodes)
        monkeypatch.setattr(membership, "inspect_hosts", self._inspect_hosts)
        monkeypatch.setattr(stray_stores, "on_nodes", self._on_nodes)
        monkeypatch.setattr(supervising, "leader_status", lambda _: view)
        monkeypatch.setattr(supervising, "configuration_of", lambda _: self.configuration)
        monkeypatch.setattr(supervising, "slow_disk_warning", lambda *_: ())
        monkeypatch.setattr(supervising, "retire_rejected", lambda _, statuses: statuses)
        monkeypatch.setattr(supervising, "head_warnings", lambda: asyncio.sleep(0, ()))
        monkeypatch.setattr(supervising, "excluded_nodes", lambda _: asyncio.sleep(0, {}))
        monkeypatch.setattr(supervising, "start_task", lambda work, name: work.close())
        self.supervisor: Any = supervising.SupervisorLoop("prod")
        self.supervisor._add = self._add
        self._actors = SimpleNamespace(
            refresh=lambda: asyncio.sleep(0),
            statuses=self._statuses,
            spawn=self._spawn,
            cluster_spec=SimpleNamespace(
                name="prod", uuid="u", settings=ClusterSettings(repair_grace_s=GRACE_S)
            ),
        )
        self.check()

    def check(self, after_s: float = 0.0) -> list[Any]:
        """Let the supervisor check the members; returns what it did."""
        self.now += after_s
        self.steps = []
        self._actors.ids = [id for id, state in self.states.items() if state != "gone"]
        asyncio.run(self.supervisor._check_all_members(self._actors))
        return self.steps

    @property
    def notes(self) -> str:
        return "\n".join(self.supervisor.notes())

    def _ray_nodes(self) -> list[dict[str, Any]]:
        return [{"NodeID": node, "Alive": True} for node in sorted(self.nodes)]

    def _report(self, node: str) -> HostReport:
        if node in self.silent:
            return HostReport(host="", node=node, hostname=node, root="", silent=True)
        ids = self.stores.get(node[0], [])
        stores = tuple(StoreReport(path=f"/replica-{id}", id=id, uuid="u") for id in ids)
        return HostReport(host=node[0], node=node, hostname=node[0], root="/", stores=stores)

    async def _inspect_hosts(self, *_: object) -> list[HostReport]:
        return [*map(self._report, sorted(self.nodes))]

    async def _on_nodes(self, _: object, __: object, nodes: list[str]) -> dict[str, HostReport]:
        self.asked += nodes
        return {node: self._report(node) for node in nodes}

    async def _statuses(self) -> dict[int, dict[str, Any]]:
        hosts = {peer.id: peer.host for peer in self.configuration.peers}
        return {
            id: {"state": state} | ({"node": f"{hosts[id]}1"} if state == "serving" else {})
            for id, state in self.states.items()
        }

    async def _spawn(self, id: int, node: str) -> None:
        self.steps.append(RestartReplica(id, node[0]))

    async def _add(self, actors: Any, host: str, *_: object, replaces: int) -> None:
        self.steps.append(ReplaceReplica(replaces, host, ""))


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    return Scene(monkeypatch)


@pytest.mark.parametrize("spares", [set(), {"d1"}])
def test_a_host_that_returns_late_gets_its_replica_back(scene: Scene, spares: set[str]) -> None:
    scene.nodes.remove("c1")
    scene.states[3] = "gone"
    assert scene.check() == scene.check(10 * GRACE_S) == []
    scene.nodes |= {"c2", *spares}
    assert scene.check(1) == [RestartReplica(3, "c")]
    scene.states[3] = "unreachable"  # it opens its store
    assert scene.check(GRACE_S - 1) == []
    assert scene.check(2) == [ReplaceReplica(3, "c", "")]  # it never did


def test_a_host_may_return_before_ray_has_declared_its_old_node_dead(scene: Scene) -> None:
    scene.silent.add("c1")
    scene.states[3] = "unreachable"
    assert scene.check() == []
    scene.nodes.add("c2")
    assert scene.check(2 * GRACE_S) == scene.check(2 * GRACE_S) == []
    assert "the host of replica 3 is back" in scene.notes
    scene.nodes.remove("c1")
    scene.states[3] = "gone"
    assert scene.check(1) == [RestartReplica(3, "c")]


@pytest.mark.parametrize("state", ["opening", "unreachable"])
def test_a_host_that_returns_while_there_is_no_leader_has_one_grace_period(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    async def resume_members(actors: Any, hosts: object) -> None:
        actors.ids.append(3)

    scene.nodes.remove("c1")
    scene.states[3] = "gone"
    assert scene.check() == []
    scene.nodes.add("c2")
    with monkeypatch.context() as leaderless:
        leaderless.setattr(supervising, "leader_status", lambda _: None)
        leaderless.setattr(supervising, "lost_quorum_note", lambda *_: "")
        leaderless.setattr(supervising, "resume_members", resume_members)
        monkeypatch.setattr(membership, "SURVEY_S", math.inf)
        scene.check(10 * GRACE_S)
        scene.check(supervising.SURVEY_S)
    scene.states[3] = state
    assert scene.check(GRACE_S - 1) == []
    assert scene.check(2) == [ReplaceReplica(3, "c", "")]


def test_a_member_that_hangs_on_a_running_host_is_still_replaced(scene: Scene) -> None:
    scene.states[3] = "unreachable"
    assert scene.check() == []
    assert scene.check(GRACE_S) == [ReplaceReplica(3, "c", "")]


def test_a_store_is_reported_once_its_successor_votes_and_until_it_is_deleted(scene: Scene) -> None:
    successor = Peer(4, 4, Role.JOINING, replaces=3, host="d")
    scene.configuration = voters({1: "a", 2: "b", 3: "c"}, successor)
    scene.nodes.add("d1")
    scene.states[4] = "serving"
    scene.check()
    assert "/replica-3" not in scene.notes
    scene.configuration = voters({1: "a", 2: "b", 4: "d"})
    scene.nodes.remove("c1")
    del scene.states[3]
    scene.check()
    assert scene.notes == ""
    scene.nodes.add("c2")
    scene.check()
    assert "/replica-3 on c belongs to replica 3, which is no longer a member" in scene.notes
    scene.check(600)
    assert scene.asked == ["a1", "b1", "d1", "c2"]  # more often would keep idle nodes running
    scene.stores["c"] = []
    scene.check(stray_stores.RECHECK_S)
    assert scene.notes == ""


@pytest.mark.long
@pytest.mark.timeout(400)
def test_reboots_on_ray(tmp_path: Path) -> None:
    run(
        tmp_path,
        """
        def noted(words):
            return eventually(lambda: words in str(cluster.status().notes), 90, words)

        ray_cluster, nodes = three_nodes()
        cluster = raycons.start("prod", repair_grace=2.0)
        kv = kv_of(cluster)
        kv.put("a", b"1")
        ray_cluster.remove_node(nodes[1], allow_graceful=False)
        noted("no host is free")
        rebooted = add_node(ray_cluster, "c")
        eventually(lambda: whole(cluster), 60, "it is back")
        time.sleep(5)
        assert whole(cluster).voters == (1, 2, 3)
        [store] = home.glob("c/prod/replica-*")

        ray_cluster.remove_node(rebooted, allow_graceful=False)
        add_node(ray_cluster, "d")
        eventually(lambda: 4 in cluster.status().voters and whole(cluster), 90, "replaced")
        add_node(ray_cluster, "c")
        noted(str(store))
        assert store.is_dir() and kv.get("a") == b"1"
        """,
    )
