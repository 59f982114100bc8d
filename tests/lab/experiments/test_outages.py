"""An outage is visible in the tables, and a healthy run has none."""

from typing import Any

import pytest

from raycons.lab import Experiment

FAR = [[0, 20, 200], [20, 0, 200], [200, 200, 0]]


@pytest.mark.slow
@pytest.mark.parametrize("warm_s", [1e-6, 0.5])
@pytest.mark.parametrize(
    "load",
    [
        {"clients": 4},
        {"read_share": 1},
        {"read_share": 0.9},
        {"client_timeout": 0.3},
        {"rate": 40},
        {"rate": 40, "read_level": "stale"},
    ],
    ids=str,
)
def test_a_lost_majority_is_one_outage(load: dict[str, Any], warm_s: float) -> None:
    x = Experiment(rtt_ms=20, **load)
    x.run(warm_s)
    x.kill(x.followers)
    x.run(2)
    [outage] = x.outages().itertuples()
    assert outage.duration_ms == pytest.approx(2000, abs=150)
    assert outage.start_s == pytest.approx(warm_s, abs=0.15)
    assert (outage.ended, outage.steps) == (False, tuple(x.steps().step))
    assert x.summary()["max_ms"] > 1e3 * load.get("client_timeout", 1.85)
    pending = x.operations().query("error == 'Pending'")
    assert not pending.ok.any() and pending.client.nunique() == load.get("clients", 1)
    assert (pending.start_s + pending.latency_ms / 1e3 - x.now).abs().max() < 1e-9
    x.restart()
    x.run(1.5)
    [outage] = x.outages().itertuples()
    assert outage.ended and outage.duration_ms > 1900 and len(outage.steps) == 1
    assert "Pending" not in set(x.operations().error)
    assert x.outages(min_ms=5000).empty
    assert x.check() or "read_level" in load


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
@pytest.mark.parametrize(
    "options",
    [
        {"rtt_ms": 20, "clients": 3, "jitter_ms": 10},
        {"rate": 3},
        {"rtt_ms": 20, "read_share": 0.98},
        {"rtt_ms": FAR, "clients": ["m1", "m3"], "rate": 4, "read_share": 0},
    ],
    ids=str,
)
def test_a_healthy_run_has_none_whenever_it_ends(protocol: str, options: dict[str, Any]) -> None:
    x = Experiment(protocol, **options)
    for _ in range(12):
        x.run(0.117)
        assert x.operations().ok.all()
    assert x.outages().empty


def test_a_slow_cluster_has_no_failed_operations() -> None:
    x = Experiment(rtt_ms=10)
    x.run(0.2)
    x.slow_disk(x.members, ms=100)
    x.run(1)
    for _ in range(5):
        x.run(0.023)
        assert x.operations().ok.all()


def test_outages_include_what_no_single_election_explains() -> None:
    x = Experiment(rtt_ms=20, pre_vote=False)
    x.run(0.3)
    x.cut([x.leader, x.followers[1]], x.followers[0], one_way=True)
    x.run(2)
    slow = x.operations().query("latency_ms > 70").latency_ms
    assert x.outages(min_ms=70).duration_ms.sum() == pytest.approx(slow.sum())
    assert x.outages().duration_ms.sum() > 0.99 * slow.sum() > 200


def test_each_outage_has_the_steps_since_the_last_one() -> None:
    x = Experiment(rtt_ms=20)
    for _ in range(2):
        x.restart()
        x.run(0.5)
        x.kill(x.leader)
        x.run(0.5)
    first, *later = x.steps().step
    assert x.outages().steps.tolist() == [(first,), tuple(later)]


@pytest.mark.slow
@pytest.mark.parametrize("warm_s", [1e-6, 0.2])
def test_one_outage_does_not_make_the_next_look_usual(warm_s: float) -> None:
    x = Experiment(rtt_ms=20, clients=8)
    x.run(warm_s)
    x.kill(x.followers)
    x.run(2)
    x.restart()
    x.wait_for("commit")
    x.run(0.01)
    x.kill(x.members)
    x.run(1)
    assert x.outages().ended.tolist() == [True, False]
    assert x.summary()["failed"] == 8


@pytest.mark.slow
def test_a_stuck_minority_has_failed_operations_but_is_no_outage() -> None:
    x = Experiment(rtt_ms=20, clients=["m1", "m2", "m3"], read_share=0.8)
    x.run(0.5)
    x.partition(old := x.leader)
    x.run(3)
    assert x.outages().ended.sum() == 1
    assert x.operations().query("not ok").location.tolist() == [old]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
@pytest.mark.parametrize(
    "load", [{}, {"clients": 3, "read_share": 0.5}, {"rate": 100}, {"clients": [1, 2]}], ids=str
)
def test_a_steady_higher_latency_is_no_outage(protocol: str, load: dict[str, Any]) -> None:
    x = Experiment(protocol, rtt_ms=2, **load)
    x.run(0.1)
    x.slow_disk(x.members, ms=40)
    x.run(1)
    assert x.outages().empty and x.outages(by_location=True).empty
    assert len(x.outages(min_ms=20)) > 5
    x.pause(x.members)
    x.run(0.6)
    x.resume()
    x.run(1.5)
    x.heal()
    x.run(0.1)
    [outage] = x.outages().itertuples()
    assert outage.start_s == pytest.approx(1.1, abs=0.1) and outage.duration_ms > 550
    assert outage.steps == tuple(x.steps().step[:2])


@pytest.mark.slow
@pytest.mark.parametrize("sync_ms", [0, 100])
def test_a_stranded_location_has_an_outage_of_its_own(sync_ms: float) -> None:
    x = Experiment(clients=["m1", "m2", "m3"], rtt_ms=10, election_timeout_ms=500)
    x.run(0.2)
    x.slow_disk(x.members, ms=sync_ms)
    x.cut(x.leader, stranded := x.followers[0])
    x.run(2)
    assert x.outages().empty
    [outage] = x.outages(by_location=True).itertuples()
    assert (outage.location, outage.ended, len(outage.steps)) == (stranded, False, 2)
    assert outage.duration_ms == pytest.approx(2000, abs=50)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_hung_disk_is_the_cause_of_its_election(protocol: str) -> None:
    x = Experiment(protocol, rtt_ms=30)
    x.run(0.3)
    x.slow_disk(x.leader, ms=5000)
    x.delay(*x.followers, ms=1)
    x.run(3)
    won = x.elections().dropna(subset="leader").iloc[0]
    assert won.cause == x.steps().step[0]
    assert won.failover_ms > 1e3 * (won.start_s - 0.3) >= won.detection_ms - 1e-6 > 0


def test_repeated_outages_are_no_steady_latency() -> None:
    with Experiment(rtt_ms=20) as x:
        x.run(1)
        for _ in range(6):
            x.pause("m1", "m2", "m3")
            x.run(1)
            x.resume()
            x.run(0.02)
        x.run(1)
    assert x.outages().duration_ms.sum() > 6000


@pytest.mark.slow
def test_an_old_slow_disk_is_not_blamed_for_a_later_fault() -> None:
    with Experiment(rtt_ms=20, pre_vote=False) as x:
        x.slow_disk(x.leader, ms=1)
        x.run(2)
        x.cut(x.leader, x.followers[0])
        x.run(2)
    assert "slow disk" not in str(x.elections().cause[0])
