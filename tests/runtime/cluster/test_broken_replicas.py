"""A replica that failed with an unexpected error continues from its store."""

import sys
from typing import Any

import pytest
import ray

from raycons.runtime.cluster.settings import Storage
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(120)


@pytest.mark.parametrize("storage", ["disk", pytest.param("memory", marks=pytest.mark.long)])
def test_a_broken_replica_says_why_and_goes_on_from_its_store(
    cluster_factory: ClusterFactory, recordings: Recordings, storage: Storage
) -> None:
    cluster = cluster_factory.start(storage=storage)
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    victim = cluster.status().replica(cluster.status().leader)
    assert victim is not None

    def break_down(member: Any) -> None:
        def tick(now: float) -> None:
            raise ZeroDivisionError("planted")

        sys.modules["raycons.runtime.member.process.lifecycle"].BROKE_AGAIN_S = 4.0  # type: ignore[attr-defined]
        member._member_process.shell.engine.tick = tick

    actor = ray.get_actor(member_name(cluster.name, victim.id), namespace=NAMESPACE)
    ray.get(actor.__ray_call__.remote(break_down))

    def state() -> tuple[str, str]:
        replica = cluster.status().replica(victim.id)
        assert replica is not None
        return replica.state, replica.reason

    eventually(
        lambda: state() == ("failed", "ZeroDivisionError: planted"),
        within_s=10,
        what="the status says what broke",
    )
    kv.put("b", b"2")
    eventually(is_healthy(cluster), within_s=40, what="it serves again")
    now = cluster.status().replica(victim.id)
    assert now is not None
    assert now.host == victim.host
    assert (now.pid == victim.pid) == (storage == "memory")
    assert [kv.get(key) for key in ("a", "b")] == [b"1", b"2"]
    eventually(
        lambda: len({cluster.digest(id) for id in (1, 2, 3)}) == 1, within_s=20, what="it caught up"
    )
