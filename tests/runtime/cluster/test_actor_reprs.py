"""Ray's list of actors, the log files and a recording say what each actor is."""

from typing import Any

import pytest
import ray
from ray._private.state import state
from ray.core.generated.gcs_pb2 import ActorTableData

import raycons
from raycons.runtime.member.monitoring.logs import ray_log_directory
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name
from raycons.trace import record
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory

pytestmark = pytest.mark.usefixtures("ray_session")


def shown_by_ray(actor: Any) -> str:
    """The `repr_name` of `ray list actors --detail`, which itself needs Ray's dashboard."""
    row = state._connect_and_get_accessor().get_actor_info(actor._actor_id)
    return str(ActorTableData.FromString(row).repr_name)


@pytest.mark.long
def test_separate_roles_are_named_also_after_a_resume(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    roles = raycons.Roles(proposers=1, proxies=1, acceptors=1, replicas=1)
    expected = {"m1": "proposer", "m2": "proxy", "m3": "acceptor", "m4": "replica"}
    names = [member_name(cluster_factory.name, id) for id in range(1, 5)]
    for _ in range(2):
        with cluster_factory.start(protocol="multipaxos", roles=roles) as cluster:
            shown = [shown_by_ray(ray.get_actor(name, NAMESPACE)) for name in names]
            assert shown == [f"Paxos {role} {name}" for name, role in expected.items()]
            with record(cluster) as trace:
                recordings.wrap(cluster.kv()).put("a", b"1")
            assert trace.roles == expected
            status = cluster.status()
            assert all(" of replica " in member.ballot for member in status.replicas)
            ballot = status.ballot.replace(" of replica ", ".")
        raycons.stop(cluster_factory.name)
    folder = ray_log_directory()
    logs = [(folder / f"raycons-{name.replace('/', '-')}.log").read_text() for name in names]
    assert all(f" duty={role}" in log for log, role in zip(logs, expected.values(), strict=True))
    assert f" ballot={ballot} duty=acceptor" in logs[2]


def test_the_actors_of_a_synod_are_named() -> None:
    with raycons.synod(acceptors=1, proposers=1, learners=1) as synod:
        assert synod.proposers[0].propose(b"blue") == synod.learners[0].learn()
        actors = ray.util.list_named_actors(all_namespaces=True)
        shown = {shown_by_ray(ray.get_actor(**it)) for it in actors if synod.name in it["name"]}
    assert shown == {"Paxos acceptor a1", "Paxos proposer p1", "Paxos learner l1"}
