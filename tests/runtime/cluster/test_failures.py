"""Real failures: killed processes, lost and damaged disks, and disconnected members."""

import json
import os
import signal
from pathlib import Path

import pytest
import ray

import raycons
from raycons import errors
from raycons.features.api.blocking import Cluster
from raycons.runtime.cluster.settings import TransportKind
from raycons.runtime.member.ray_support.naming import NAMESPACE, supervisor_name
from tests.disks import lose_store
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy, serving_voters
from tests.runtime.cluster.writers import Writers
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(180)


def pid_of_leader(cluster: Cluster) -> int:
    status = cluster.status()
    leader = status.replica(status.leader)
    assert leader is not None
    return leader.pid


def test_the_leader_is_killed_under_load(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport)
    writers = Writers(cluster, 8, recordings)
    try:
        for _ in range(2):
            writers.wait_for(50)
            os.kill(pid_of_leader(cluster), signal.SIGKILL)
            writers.wait_for(50)
            eventually(is_healthy(cluster), within_s=30, what="the killed member is back")
    finally:
        writers.end()
    writers.check(cluster)
    # It came back as itself, with its own store, one opening later.
    assert serving_voters(cluster.status()) == [1, 2, 3]
    assert max(replica.incarnation for replica in cluster.status().replicas) >= 2


def test_beside_a_member_that_is_cut_off_reads_are_old_or_refused(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(fault_injection=True, storage="memory")
    status = cluster.status()
    follower = next(id for id in status.voters if id != status.leader)
    settings = raycons.ClientSettings(only_member=follower)
    with raycons.connect(cluster.name, client=settings) as beside:
        far, near = recordings.wrap(cluster.kv()), recordings.wrap(beside.kv())
        far.put("a", b"old")
        assert near.get("a") == b"old"
        cluster.fault(follower, isolate=True, clients=False)
        far.put("a", b"new")
        assert near.get("a", level="stale") == b"old"
        with pytest.raises(errors.Unavailable):
            near.get("a", timeout=1.0)
        cluster.fault(follower, isolate=False)
        assert near.get("a") == b"new"


def test_a_leader_that_is_cut_off_is_replaced_and_comes_back(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, fault_injection=True)
    writers = Writers(cluster, 4, recordings)
    try:
        writers.wait_for(20)
        before = cluster.status().leader
        cluster.fault(before, isolate=True)
        eventually(
            lambda: cluster.status().leader not in (0, before), within_s=10, what="another leader"
        )
        writers.wait_for(20)
        cluster.fault(before, isolate=False)
        eventually(
            lambda: all(len(replica.connections) == 2 for replica in cluster.status().replicas),
            within_s=20,
            what="everyone is connected again",
        )
        eventually(
            lambda: (
                {replica.term for replica in cluster.status().replicas} == {cluster.status().term}
            ),
            within_s=10,
            what="one term",
        )
    finally:
        writers.end()
    writers.check(cluster)


def test_a_replica_without_its_store_never_votes_and_is_replaced(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    """Ray runs the constructor again after the disk was lost: it must not begin anew as itself."""
    cluster = cluster_factory.start(transport=transport, repair_grace=1.0)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    status = cluster.status()
    victim = next(replica for replica in status.replicas if replica.id != status.leader)
    lose_store(cluster_factory.store(victim.id))
    os.kill(victim.pid, signal.SIGKILL)
    eventually(
        lambda: cluster.status().replica(victim.id) is None and is_healthy(cluster)(),
        within_s=40,
        what="a new replica took its place, and the vacant member is gone",
    )
    assert not cluster_factory.store(victim.id).exists()
    assert set(cluster.status().voters) == {1, 2, 3, 4} - {victim.id}
    assert kv.get("a") == b"1"


@pytest.mark.long
def test_a_vacant_member_says_so(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, repair_grace=60.0, replicas=1)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    only = cluster.status().replicas[0]
    lose_store(cluster_factory.store(1))
    os.kill(only.pid, signal.SIGKILL)

    def state() -> str:
        return cluster.status().replicas[0].state

    eventually(lambda: state() == "vacant", within_s=20, what="the member says it is vacant")
    replica = cluster.status().replicas[0]
    assert str(cluster_factory.store(1)) in replica.reason
    assert cluster.status().leader == 0
    # Ray reports a broken call late. Until then, a write is sent, so its outcome is unknown.
    eventually(lambda: not cluster._cluster.client.reachable, what="the client lost the member")
    with pytest.raises(errors.NotApplied):
        kv.put("a", b"2", timeout=1)
    assert not cluster_factory.store(1).exists()


def damage(database: Path) -> None:
    """Flip bytes in the write-ahead log, where others follow that were written later."""
    log = database / "wal" / "1"
    content = bytearray(log.read_bytes())
    for at in range(20_000, 20_064):
        content[at] ^= 0xFF
    log.write_bytes(content)


@pytest.mark.long
def test_a_damaged_store_is_refused_by_name_and_replaced(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, repair_grace=1.0)
    kv = recordings.wrap(cluster.kv())
    for number in range(200):
        kv.put(f"key/{number}", b"v" * 100)
    status = cluster.status()
    victim = next(replica for replica in status.replicas if replica.id != status.leader)
    os.kill(victim.pid, signal.SIGKILL)
    damage(cluster_factory.store(victim.id) / "db")  # long before Ray has started the next process
    eventually(
        lambda: cluster.status().replica(victim.id) is None and is_healthy(cluster)(),
        within_s=40,
        what="the damaged replica was replaced",
    )
    identity = json.loads((cluster_factory.store(victim.id) / "identity.json").read_text())
    assert str(cluster_factory.store(victim.id) / "db") in identity["retired"]  # it names the place
    assert set(cluster.status().voters) == {1, 2, 3, 4} - {victim.id}
    assert len(cluster.kv().range(prefix="key/")) == 200
    assert kv.get("key/199") == b"v" * 100


@pytest.mark.long
def test_memory_members_come_back_as_others(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, storage="memory", repair_grace=1.0)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    os.kill(pid_of_leader(cluster), signal.SIGKILL)
    eventually(lambda: 4 in cluster.status().voters, within_s=40, what="a new replica votes")
    eventually(is_healthy(cluster), within_s=20, what="three voters")
    assert kv.get("a") == b"1"


def test_a_memory_cluster_that_ended_is_lost(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, storage="memory")
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    # As when Ray ends: every actor is gone, and nobody told this handle.
    for actor in [
        supervisor_name(cluster_factory.name),
        *(f"{cluster_factory.name}/replica-{id}" for id in (1, 2, 3)),
    ]:
        ray.kill(ray.get_actor(actor, namespace=NAMESPACE), no_restart=True)

    def lost() -> bool:
        try:
            return kv.get("a", timeout=5) != b"1"
        except errors.Unavailable:
            return False
        except errors.ClusterLost:
            return True

    eventually(lost, within_s=30, what="the handle knows that its cluster is gone")
    anew = cluster_factory.start(transport=transport, storage="memory")
    assert anew.uuid != cluster.uuid
    assert recordings.wrap(anew.kv(), of="anew").get("a") is None
    with pytest.raises(errors.ClusterLost):
        kv.get("a")


@pytest.mark.long
def test_a_memory_cluster_that_lost_its_majority_is_lost(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, storage="memory")
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    before = {replica.id: replica.pid for replica in cluster.status().replicas}
    for id in (1, 2):
        os.kill(before[id], signal.SIGKILL)
    eventually(
        lambda: [replica.state for replica in cluster.status().replicas].count("vacant") == 2,
        within_s=20,
        what="two members have forgotten everything",
    )
    with pytest.raises(errors.Unavailable):
        kv.get("a", timeout=1)
    anew = cluster_factory.start(transport=transport, storage="memory")
    assert anew.uuid != cluster.uuid
    assert recordings.wrap(anew.kv(), of="anew").get("a") is None

    def lost() -> bool:
        try:
            kv.get("a", timeout=2)
        except errors.ClusterLost:
            return True
        except errors.Unavailable:
            return False
        return False

    eventually(lost, within_s=20, what="the old handle knows")


@pytest.mark.long
def test_the_supervisor_can_be_lost(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, repair_grace=1.0)
    kv = recordings.wrap(cluster.kv())
    supervisor = ray.get_actor(supervisor_name(cluster_factory.name), namespace=NAMESPACE)
    ray.kill(supervisor, no_restart=False)
    kv.put("a", b"1")  # the cluster serves without it

    def added() -> bool:
        try:
            return cluster.add_member() > 0
        except errors.Unavailable, errors.OutcomeUnknown:  # it ended with the call in hand
            return len(cluster.members()) == 4

    eventually(added, within_s=30, what="it is back, and knows its cluster")
    assert len(cluster.members()) == 4
    assert kv.get("a") == b"1"


@pytest.mark.long
def test_replicas_are_equal(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport)
    kv = recordings.wrap(cluster.kv())
    for number in range(300):
        kv.put(f"key/{number % 50}", str(number).encode())

    def digests() -> set[tuple[int, str]]:
        return {cluster.digest(id) for id in (1, 2, 3)}

    eventually(lambda: len(digests()) == 1, within_s=20, what="one digest at one index")
