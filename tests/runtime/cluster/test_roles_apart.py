"""MultiPaxos with separate roles on a real Ray: any actor of any role can be killed."""

import os
import signal
from collections import Counter

import pytest
from msgspec.structs import replace

import raycons
from raycons import errors
from raycons.features.api.blocking import Cluster
from tests.disks import lose_store
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.writers import Writers
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(240), pytest.mark.long]
ROLES = raycons.Roles(proposers=2, proxies=2, acceptors=3, replicas=2)


def everybody_serves(cluster: Cluster, proxies: int = ROLES.proxies) -> bool:
    status = cluster.status()
    serving = Counter(one.duty for one in status.replicas if one.state == "serving")
    return bool(status.leader) and serving == Counter(
        proposer=2, proxy=proxies, acceptor=3, replica=2
    )


def kill(cluster: Cluster, duty: str) -> int:
    """Kill somebody with this duty, of the proposers the leader; returns who it was."""
    status = cluster.status()
    alike = [one for one in status.replicas if one.duty == duty]
    victim = next((one for one in alike if one.id == status.leader), alike[0])
    os.kill(victim.pid, signal.SIGKILL)
    return victim.id


def test_one_of_each_role_is_killed_under_load(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(protocol="multipaxos", roles=ROLES)
    eventually(lambda: everybody_serves(cluster), within_s=20, what="all nine serve")
    writers = Writers(cluster, 4, recordings)
    try:
        writers.wait_for(50)
        before = kill(cluster, "proposer")
        writers.wait_for(50)
        assert cluster.status().leader not in (0, before)  # the other one leads
        for duty in ("proxy", "replica", "acceptor"):
            kill(cluster, duty)
            writers.wait_for(50)
        eventually(lambda: everybody_serves(cluster), within_s=40, what="all nine are back")
        assert cluster.transfer_leader(before) == before
        writers.wait_for(20)
    finally:
        writers.end()
    writers.check(cluster)

    uuid = cluster.uuid
    cluster.close()
    raycons.stop(cluster_factory.name)
    fewer = raycons.Roles(proposers=2, proxies=2, acceptors=3, replicas=1)
    with pytest.raises(errors.ClusterExists, match=r"roles\.replicas is 2, asked for 1"):
        cluster_factory.start(protocol="multipaxos", roles=fewer)
    again = cluster_factory.start(protocol="multipaxos", roles=ROLES)
    assert again.uuid == uuid
    found = {entry.name for entry in again.kv().scan(prefix="load/")}
    assert writers.acknowledged.keys() <= found


@pytest.mark.parametrize("proxies", [2, 0])
def test_an_acceptor_and_a_replica_that_lost_their_stores_are_replaced(
    cluster_factory: ClusterFactory, recordings: Recordings, proxies: int
) -> None:
    roles = replace(ROLES, proxies=proxies)
    cluster = cluster_factory.start(protocol="multipaxos", roles=roles, repair_grace=1.0)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    for duty in ("acceptor", "replica"):
        victim = next(one for one in cluster.status().replicas if one.duty == duty)
        lose_store(cluster_factory.store(victim.id))
        os.kill(victim.pid, signal.SIGKILL)
        eventually(
            lambda gone=victim.id: (
                cluster.status().replica(gone) is None and everybody_serves(cluster, proxies)
            ),
            within_s=40,
            what=f"another {duty} took its place, and the vacant member is gone",
        )
    assert kv.get("a") == b"1"
    with pytest.raises(errors.BadArgument, match="fixed the number of members"):
        cluster.add_member()
