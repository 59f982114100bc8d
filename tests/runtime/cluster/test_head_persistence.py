"""A start and the status warn if Ray's head would not know the other hosts after a restart."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
import ray
from ray._common.usage import usage_lib

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.cluster import host_count
from raycons.runtime.cluster.eligibility import Autoscaler
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision import supervising
from raycons.runtime.cluster.supervision.repair import DowntimeTracker, Rebalancer
from raycons.runtime.cluster.supervision.stray_stores import StrayStores

WARNING = host_count.NO_PERSISTENCE_WARNING


@pytest.mark.parametrize(
    ("alive", "storage", "warned"),
    [
        ((True, True), "memory", True),
        ((True, True), "rocksdb", False),
        ((True, False), "memory", False),  # one host: whatever ends Ray ends everything anyway
    ],
)
def test_a_head_that_forgets_is_named_while_there_is_time(
    alive: tuple[bool, ...], storage: str, warned: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def tags(_: Any) -> dict[str, str]:
        return {"gcs_storage": storage}

    worker = ray._private.worker.global_worker
    monkeypatch.setattr(worker, "gcs_client", None, raising=False)
    monkeypatch.setattr(usage_lib, "get_extra_usage_tags_to_report", tags)
    monkeypatch.setattr(host_count, "ray_nodes", lambda: [{"Alive": each} for each in alive])
    assert asyncio.run(host_count.head_warnings()) == (WARNING,) * warned


@pytest.mark.parametrize(
    ("flag", "is_v2"), [("0", False), ("false", False), ("1", True), ("true", True), ("True", True)]
)
def test_persistence_is_not_recommended_where_it_would_stop_the_head(
    flag: str, is_v2: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_count, "_head_lacks_persistence", lambda: True)
    monkeypatch.setenv("RAY_CLOUD_INSTANCE_ID", "head")
    monkeypatch.setenv("RAY_enable_autoscaler_v2", flag)
    assert bool(asyncio.run(host_count.head_warnings())) is not is_v2


@pytest.mark.parametrize("autoscaler", [None, Autoscaler()])
def test_the_variables_of_kuberay_do_not_imply_an_autoscaler(
    autoscaler: Autoscaler | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_count, "_head_lacks_persistence", lambda: True)
    monkeypatch.setattr(host_count, "find_autoscaler", lambda: autoscaler)
    monkeypatch.setenv("RAY_USAGE_STATS_KUBERAY_IN_USE", "1")
    monkeypatch.setenv("RAY_CLOUD_INSTANCE_ID", "head-pod")
    monkeypatch.setenv("RAY_enable_autoscaler_v2", "1")
    assert bool(asyncio.run(host_count.head_warnings())) is (autoscaler is None)


@pytest.mark.usefixtures("ray_session")
def test_the_status_warns_when_hosts_have_joined_since_the_start(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    several = False
    monkeypatch.setattr(host_count, "_head_lacks_persistence", lambda: several)
    peer = Peer(id=1, nonce=1, role=Role.VOTER, host="a")
    configuration = Configuration(peers=(peer,), next_id=2)
    view = {"id": 1, "commit": 5, "configuration_index": 1, "state": "serving"}
    monkeypatch.setattr(supervising, "leader_status", lambda _: view)
    monkeypatch.setattr(supervising, "configuration_of", lambda _: configuration)
    monkeypatch.setattr(supervising, "slow_disk_warning", lambda *_: ())

    async def refresh() -> None: ...

    async def statuses() -> dict[int, Any]:
        return {1: view}

    actors: Any = SimpleNamespace(
        refresh=refresh,
        statuses=statuses,
        ids=[1],
        cautions=(),
        cluster_spec=SimpleNamespace(settings=ClusterSettings(), uuid="u"),
    )
    keeper: Any = supervising.SupervisorLoop.__new__(supervising.SupervisorLoop)
    keeper._name, keeper._actors, keeper._hosts = "prod", actors, []
    keeper._losses, keeper._moves, keeper._leader = DowntimeTracker(), Rebalancer(), 0
    keeper._services, keeper._strays = {}, StrayStores()
    for several in (False, True):
        assert asyncio.run(keeper._check_all_members(actors))
        assert keeper.notes() == (WARNING,) * several
