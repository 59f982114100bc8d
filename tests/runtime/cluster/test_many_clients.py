"""A member still answers while more than a thousand clients wait for it by actor calls."""

import os

import ray

from raycons.runtime.cluster import connection
from raycons.runtime.member.ray_support.lookup import member_resolver
from raycons.runtime.transport.actor_mailbox import numbered
from raycons.runtime.transport.handshake import encode_greeting
from tests.runtime.cluster.cluster_factory import ClusterFactory


def test_clients_that_wait_by_actor_calls_leave_room_for_others(
    cluster_factory: ClusterFactory,
) -> None:
    """Ray runs a thousand calls of an actor at once, unless told otherwise."""
    cluster = cluster_factory.start(storage="memory", replicas=1)
    cluster_spec = cluster._cluster.cluster_spec
    greeting = encode_greeting(connection._greeting(cluster_spec))
    member = member_resolver(cluster_factory.name)(1)
    tokens = [os.urandom(16) for _ in range(1100)]
    ray.get(
        [member.exchange.remote(token, greeting, numbered(1, b"")) for token in tokens]
    )  # who leads
    waiting = [member.exchange.remote(token, greeting, numbered(2, b"")) for token in tokens]
    assert ray.get(member.status.remote(), timeout=60)["state"] == "serving"
    answered, _ = ray.wait(waiting, num_returns=1, timeout=0)
    assert not answered  # they still waited
