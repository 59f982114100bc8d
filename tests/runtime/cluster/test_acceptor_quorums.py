"""A grid of separate acceptors: on a real Ray, and after a restore."""

import os
import signal

import pytest

import raycons
from raycons.features.api.arguments import settings_of_start
from raycons.runtime.cluster.settings import settings_for_restore
from tests.disks import lose_store
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

ROLES = raycons.Roles(proposers=1, proxies=0, replicas=1)
GRID = raycons.Grid([[1, 2], [3, 4]])


@pytest.mark.long
@pytest.mark.timeout(240)
def test_a_grid_replaces_an_acceptor_in_its_place_and_resumes(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    settings = {"protocol": "multipaxos", "roles": ROLES, "quorums": GRID, "repair_grace": 1.0}
    cluster = cluster_factory.start(**settings)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    status = cluster.status()
    assert status.quorums == "grid 2 3 / 4 5"

    lose_store(cluster_factory.store(3))
    os.kill(next(one.pid for one in status.replicas if one.id == 3), signal.SIGKILL)
    kv.put("b", b"2")
    eventually(
        lambda: cluster.status().quorums == "grid 2 7 / 4 5",
        within_s=60,
        what="a new acceptor has taken the place",
    )

    cluster.close()
    raycons.stop(cluster_factory.name)
    again = cluster_factory.start(**settings)
    kv = recordings.wrap(again.kv())
    assert [kv.get(key) for key in "ab"] == [b"1", b"2"]


@pytest.mark.parametrize(("acceptors", "quorums"), [(4, "grid 1 2 / 3 4"), (3, "majority")])
def test_a_restore_keeps_the_grid_only_for_as_many_acceptors(acceptors: int, quorums: str) -> None:
    before, _ = settings_of_start(protocol="multipaxos", roles=ROLES, quorums=GRID)
    restored = settings_for_restore(before, {"roles": raycons.Roles(acceptors=acceptors)})
    assert str(restored.quorums) == quorums
