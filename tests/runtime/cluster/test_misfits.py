"""`start` warns about slow disks and refuses data of another release; both name a remedy."""

import json
import time
from collections.abc import Mapping
from typing import Any

import pytest
import ray

import raycons
from raycons.config import RaftSettings
from raycons.features.api.blocking import Cluster
from raycons.runtime.client.background import background
from raycons.runtime.cluster.connection import find_live_members
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision.slow_disks import slow_disk_warning
from raycons.runtime.store.directory import FORMAT
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory


def members(*syncs_s: float) -> Mapping[int, Mapping[str, Any]]:
    return {id: {"id": id, "sync_s": sync_s} for id, sync_s in enumerate(syncs_s, 1)}


@pytest.mark.parametrize(
    ("syncs_s", "settings"),
    [
        ((0.1, 0.1, 0.1), ClusterSettings()),  # half an election timeout will do
        ((0.001, 0.001, 3.0), ClusterSettings()),  # the two others commit without it
        ((3.0, 0.0, 0.0), ClusterSettings()),  # what is known of one says nothing of most
        ((3.0,), ClusterSettings()),  # most are not there: that is worse, and is said instead
        ((0.4, 0.4, 0.4), ClusterSettings(raft=RaftSettings(election_timeout_s=1.0))),
        ((0.4, 0.4, 0.4), ClusterSettings(protocol="caspaxos")),  # it elects nobody
    ],
)
def test_disks_that_keep_up_are_not_complained_of(
    syncs_s: tuple[float, ...], settings: ClusterSettings
) -> None:
    assert slow_disk_warning("c", settings, members(*syncs_s)) == ()


def test_what_is_advised_for_slow_disks_is_enough() -> None:
    (told,) = slow_disk_warning("c", ClusterSettings(), members(0.001, 0.43, 0.41))
    assert "take 0.41 s for a sync" in told
    assert "raft=raycons.RaftSettings(election_timeout_s=2, disk_stall_s=10)" in told
    advised = ClusterSettings(raft=RaftSettings(election_timeout_s=2, disk_stall_s=10))
    assert slow_disk_warning("c", advised, members(0.001, 0.43, 0.41)) == ()


def slow_down(cluster: Cluster, delay_s: float) -> None:
    found = background().run(find_live_members(cluster._cluster.cluster_spec))
    ray.get([each.handle.slow_disk.remote(delay_s) for each in found.values()])


@pytest.mark.long
def test_start_warns_of_slow_disks_and_of_another_release(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(fault_injection=True)
    kv = recordings.wrap(cluster.kv())
    slow_down(cluster, 0.3)
    for number in range(40):  # more than a member remembers of quick ones
        kv.put("a", str(number).encode())
        if all(replica.sync_s > 0.3 for replica in cluster.status().replicas):
            break
    with pytest.warns(UserWarning, match=r"take 0\.3\d* s for a sync.*election_timeout_s=1"):
        cluster_factory.start(fault_injection=True)
    assert any("for a sync" in note for note in cluster.status().notes)
    slow_down(cluster, 0.0)
    raycons.stop(cluster_factory.name)

    for id in (1, 2, 3):
        identity = cluster_factory.store(id) / "identity.json"
        identity.write_text(json.dumps(json.loads(identity.read_text()) | {"format": FORMAT + 1}))
    began = time.monotonic()
    with pytest.raises(raycons.errors.StoreFormatMismatch) as refused:
        cluster_factory.start(fault_injection=True)
    assert time.monotonic() - began < 20  # what cannot pass is not waited for
    told = str(refused.value)
    assert "was stopped by another version of raycons" in told
    assert f"has format {FORMAT + 1}, this raycons reads format {FORMAT}; run the version" in told
