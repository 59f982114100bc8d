"""Adding and removing members of a running cluster, and transferring leadership."""

import pytest

from raycons import errors
from raycons.runtime.cluster.settings import TransportKind
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy
from tests.waiting import eventually


@pytest.mark.long
def test_add_transfer_remove(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    assert cluster.add_member() == 4
    assert cluster.members() == (1, 2, 3, 4)
    assert cluster.transfer_leader(to=4) == 4
    assert cluster.status().leader == 4
    cluster.remove_member(4)  # the leader itself
    assert cluster.members() == (1, 2, 3)
    eventually(is_healthy(cluster), within_s=10, what="three voters with a leader")
    assert kv.get("a") == b"1"
    # Ids are never used twice.
    assert cluster.add_member() == 5


def test_what_is_refused_of_a_lone_member(
    cluster_factory: ClusterFactory, recordings: Recordings, transport: TransportKind
) -> None:
    cluster = cluster_factory.start(transport=transport, replicas=1, storage="memory")
    with pytest.raises(errors.NoSuchMember, match="no member 9"):
        cluster.remove_member(9)
    with pytest.raises(errors.NoSuchMember, match="no member 9"):
        cluster.transfer_leader(to=9)
    with pytest.raises(errors.LastVoter):
        cluster.remove_member(1)
    with pytest.raises(errors.BadArgument, match="fault_injection"):
        cluster.fault(1, isolate=True)
    recordings.wrap(cluster.kv()).put("a", b"1")
