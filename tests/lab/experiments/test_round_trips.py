"""Raft and MultiPaxos need the fewest round trips, at any distance.

docs/internals/replication.md derives the bounds. Each target is a little above its bound.
"""

from collections.abc import Callable
from functools import partial
from statistics import median
from typing import Any, NamedTuple

import pytest

from raycons import RaftSettings, Roles
from raycons.lab import Experiment

SLACK_MS = 25  # for what does not depend on the distance: syncs, and noticing a kill
SEEDS = range(3)


class Targets(NamedTuple):
    write: float
    read: float
    first_write: float
    failover: float
    transfer: float


SHARED_ROLES = Targets(write=1.1, read=1.2, first_write=1.1, failover=3.9, transfer=2.8)
SEPARATE_ROLES = Targets(write=2.6, read=2.2, first_write=3.1, failover=5.9, transfer=4.8)
CLUSTERS: dict[str, dict[str, Any]] = {
    "raft-3": {"protocol": "raft", "replicas": 3},
    "raft-5": {"protocol": "raft", "replicas": 5},
    "multipaxos-3": {"protocol": "multipaxos", "replicas": 3},
    "multipaxos-5": {"protocol": "multipaxos", "replicas": 5},
    "separate-roles": {"protocol": "multipaxos", "roles": Roles()},
    "no-proxies": {"protocol": "multipaxos", "roles": Roles(proxies=0)},
}
each_cluster = pytest.mark.parametrize("cluster", CLUSTERS.values(), ids=CLUSTERS)


def measure_ms(start: Callable[..., Experiment], rtt_s: float, seed: int) -> Targets:
    with start(seed=seed) as x:
        x.run((4 + seed / 3) * rtt_s)
        write_ms = x.operations().latency_ms.median()
        x.transfer(x.followers[0])
        x.run(8 * rtt_s)
        done = x.operations()
        transfer_ms = (1e3 * done.start_s + done.latency_ms).diff().max()
        assert transfer_ms > 1.5 * write_ms, "writes have resumed"
        x.kill(x.leader)
        x.run(7 * rtt_s + 0.05)
        election = x.elections().fillna({"first_commit_ms": 1e9, "failover_ms": 1e9}).iloc[-1]
        assert election.cause.startswith("kill")
        assert x.check()
    with start(seed=seed, clients=6, read_share=0.95) as x:
        x.run(6 * rtt_s)
        read_ms = x.operations().query("kind == 'read'").latency_ms.median()
        assert x.check()
    return Targets(write_ms, read_ms, election.first_commit_ms, election.failover_ms, transfer_ms)


def missed(cluster: dict[str, Any], rtt_ms: int, timeout: int, slack_ms: int) -> dict[str, float]:
    """The measures whose median is above its target, in round trips."""
    start = partial(Experiment, **cluster, rtt_ms=rtt_ms, election_timeout_ms=timeout * rtt_ms)
    medians_ms = map(median, zip(*(measure_ms(start, rtt_ms / 1e3, s) for s in SEEDS), strict=True))
    targets = SEPARATE_ROLES if "roles" in cluster else SHARED_ROLES
    return {
        name: took_ms / rtt_ms
        for name, took_ms, target in zip(Targets._fields, medians_ms, targets, strict=True)
        if not took_ms <= target * rtt_ms + slack_ms
    }


@pytest.mark.slow
@each_cluster
def test_the_targets_hold_without_slack_at_50_ms(cluster: dict[str, Any]) -> None:
    assert not missed(cluster, rtt_ms=50, timeout=10, slack_ms=0)


@pytest.mark.slow
@pytest.mark.parametrize(("proxies", "delays"), [(2, 5), (0, 4)])
def test_the_message_delays_of_a_write_with_separate_roles(proxies: int, delays: int) -> None:
    with Experiment("multipaxos", roles=Roles(proxies=proxies), rtt_ms=20, clients=2) as x:
        x.run(0.5)
    assert x.operations().latency_ms.median() // 10 == delays


@pytest.mark.sampled(16)
@pytest.mark.slow
@each_cluster
@pytest.mark.parametrize("timeout", [5, 10])
@pytest.mark.parametrize("rtt_ms", [10, 40, 169, 300])
def test_the_targets_hold_at_any_distance(
    cluster: dict[str, Any], rtt_ms: int, timeout: int
) -> None:
    assert not missed(cluster, rtt_ms, timeout, SLACK_MS)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_followers_that_are_only_far_from_each_other_have_one_candidate(protocol: str) -> None:
    for seed in range(6):
        with Experiment(protocol, rtt_ms=5, seed=seed, clients=0) as x:
            x.delay(*x.followers, ms=50)
            x.run(0.2)
            x.kill(x.leader)
            x.wait_for("election")
        assert [len(each) for each in x.elections().candidates] == [1]


def test_a_new_leader_needs_one_round_trip_although_its_voter_lacks_entries() -> None:
    with Experiment("raft", rtt_ms=50, election_timeout_ms=500) as x:
        x.cut(x.leader, x.followers[0], one_way=True)
        x.run(0.2)
        x.kill(x.leader)
        x.run(1.5)
    assert x.elections().first_commit_ms.iloc[-1] < 1.1 * 50


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_paused_leader_is_replaced_soon_after_one_election_timeout(protocol: str) -> None:
    for seed in range(6):
        with Experiment(protocol, rtt_ms=2, seed=seed) as x:
            x.run(0.02)
            x.pause(x.leader)
            x.run(0.27)
        assert 190 < x.elections().failover_ms.max() < 250


@pytest.mark.slow
@each_cluster
def test_nothing_is_sent_twice_between_frequent_heartbeats(cluster: dict[str, Any]) -> None:
    with Experiment(**cluster, rtt_ms=300, raft=RaftSettings(election_timeout_s=1.5)) as x:
        x.run(6)
    sent = x.messages().query("type in ('Append', 'Accept')").groupby("receiver")["count"].sum()
    assert 0 < sent.max() <= len(x.operations()) + 3


@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_transfer_waits_for_its_round_trips(protocol: str) -> None:
    hasty = RaftSettings(election_timeout_s=1.5, transfer_timeout_s=0.1)
    with Experiment(protocol, rtt_ms=300, raft=hasty) as x:
        x.run(0.65)
        began_s = x.now
        x.transfer(x.followers[0])
        assert x.now - began_s < 2.8 * 0.3
