"""Clusters with quorums other than majorities, on a real Ray."""

import pytest

import raycons
from raycons.errors import ClusterExists, Refused
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy, serving_voters
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(240)


@pytest.mark.long
def test_two_of_four_go_on_writing_and_the_choice_is_bound_to_the_data(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    quorums = raycons.Flexible(range(1, 5), prepare=3, accept=2)
    asked = {"replicas": 4, "protocol": "multipaxos", "fault_injection": True}
    cluster = cluster_factory.start(**asked, quorums=quorums)
    status = (
        eventually(is_healthy(cluster, 4), within_s=20, what="all four serve") and cluster.status()
    )
    assert (status.quorums, status.tolerates) == ("prepare=3,accept=2", 1)
    away = [id for id in status.voters if id != status.leader][:2]
    for member in away:
        cluster.fault(member, isolate=True)
    kv = recordings.wrap(cluster.kv())
    for number in range(20):
        kv.put(f"k{number}", b"by two")
    for member in away:
        cluster.fault(member, isolate=False)
    cluster.close()
    raycons.stop(cluster_factory.name)

    others = raycons.Flexible(range(1, 5), prepare=2, accept=3)
    with pytest.raises(ClusterExists, match="'prepare=3,accept=2', asked for 'prepare=2,accept=3'"):
        cluster_factory.start(**asked, quorums=others)
    again = cluster_factory.start(**asked, quorums=quorums)
    kv = recordings.wrap(again.kv())
    assert {kv.get(f"k{number}") for number in range(20)} == {b"by two"}


@pytest.mark.long
def test_a_grid_of_registers_takes_no_fifth_member(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(
        replicas=4,
        protocol="caspaxos",
        storage="memory",
        quorums=raycons.Grid([[1, 2], [3, 4]]),
    )
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    assert kv.get("a") == b"1"
    with pytest.raises(Refused, match="each voter has a fixed place"):
        cluster.add_member()
    with pytest.raises(Refused, match="each voter has a fixed place"):
        cluster.remove_member(4)
    assert serving_voters(cluster.status()) == [1, 2, 3, 4]
