"""`ray.kill` crashes a member of an experiment. A member that fails by itself is an error."""

import os

import pytest
import ray

import raycons
from raycons.charts.events import Kind
from raycons.lab import Experiment, Node
from tests.runtime.cluster.test_actor_reprs import shown_by_ray

from .test_both_backends import serve, until

pytestmark = pytest.mark.usefixtures("ray_session")


def assert_failover(x: Experiment, old: str | None) -> None:
    x.wait_for("election", timeout=60)
    serve(x)
    won = x.elections().dropna(subset="leader").iloc[-1]
    assert won.cause == f"{old} is killed by ray.kill"
    assert 0 <= won.detection_ms < won.failover_ms
    assert won.cause in x._repr_html_() and x.check()


def test_killed_members_are_crashes_and_can_restart() -> None:
    # Without a delay, the election can begin before Ray reports the death.
    with Experiment("raft", backend="ray", rate=50, election_timeout_ms=1000) as x:
        assert shown_by_ray(x.actor("m2")) == "Raft node m2"
        ray.kill(x.actor(old := x.leader))
        assert_failover(x, old)
        with pytest.raises(raycons.BadArgument, match="it is down"):
            x.actor(old)
        x.restart(old)
        x.pause(old)
        ray.kill(x.actor(old))
        until(x, lambda: sum(it.kind is Kind.CRASHED for it in x.trace().events) == 2)
        x.restart(old)
        ray.kill(x.actor(old), no_restart=False)
        x.delay(old, ms=1)
        until(x, lambda: old not in x.followers)
        x.restart(old)
        kept = x.actor(old)
        x.kill(old)
        x.restart(old)
        assert x.actor(old) != kept
        serve(x)
    with pytest.raises(raycons.Closed):
        x.actor(x.leader)


def test_the_standby_proposer_takes_over() -> None:
    roles = raycons.Roles(proposers=2, acceptors=3, replicas=1, proxies=0)
    with Experiment(
        "multipaxos", roles=roles, backend="ray", rtt_ms=20, election_timeout_ms=1000
    ) as x:
        ray.kill(x.actor(x.acceptors[0]))
        ray.kill(x.actor(old := x.leader))
        assert_failover(x, old)
        assert x.followers == [*x.acceptors[1:], *x.replicas]


def test_a_node_may_be_killed_but_must_not_exit() -> None:
    class Idle(Node):
        def on_start(self) -> None:
            self.announce("idle")

    with Experiment(Idle, backend="ray", replicas=2) as x:
        assert shown_by_ray(x.actor(2)) == "Idle node m2"
        ray.kill(x.actor(2))
        until(x, lambda: "m2" not in x.followers)
        x.run(0.1)
        x.actor(1).__ray_call__.remote(lambda _: os._exit(1))
        with pytest.raises(raycons.ClusterError, match="m1 failed"):
            x.run(60)
