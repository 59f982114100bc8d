"""CASPaxos and its clients need the same number of round trips at any distance."""

from typing import Any

import pytest

from raycons.lab import Experiment

REGIONS = [[0, 21.8, 169], [21.8, 0, 189.2], [169, 189.2, 0]]  # of the CASPaxos paper

sizes = pytest.mark.parametrize("replicas", [3, 5])
distances = pytest.mark.parametrize("rtt_ms", [10, 52, 169, 300])


def latencies_ms(x: Experiment, run_ms: float) -> Any:
    """Run, and return the latencies of the operations that end meanwhile; none may fail."""
    begin_s = x.now
    x.run(run_ms / 1e3)
    rows = x.operations()
    rows = rows[rows.start_s + rows.latency_ms / 1e3 > begin_s]
    assert len(rows) and rows.ok.all()
    return rows.latency_ms


def one_round_trip(rtt_ms: float) -> float:
    return 1.2 * rtt_ms + 25


@pytest.mark.slow
@sizes
@distances
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_writes_take_one_round_trip_before_and_after_a_fault(
    replicas: int, rtt_ms: int, fault: str
) -> None:
    with Experiment("caspaxos", replicas=replicas, rtt_ms=rtt_ms) as x:
        x.run(4 * rtt_ms / 1e3)  # the first write may precede the members' connections
        assert latencies_ms(x, max(400, 8 * rtt_ms)).max() <= one_round_trip(rtt_ms)
        getattr(x, fault)(x.leader)
        detection_ms = rtt_ms if fault == "kill" else max(300, 3.3 * rtt_ms)
        interrupted, *later = latencies_ms(x, detection_ms + 8 * rtt_ms)
        assert interrupted <= detection_ms + 2 * rtt_ms + 25
        assert max(later) <= one_round_trip(rtt_ms)
        assert x.check()


@pytest.mark.slow
@sizes
@distances
def test_concurrent_reads_take_one_round_trip(replicas: int, rtt_ms: int) -> None:
    with Experiment("caspaxos", replicas=replicas, rtt_ms=rtt_ms, clients=8, read_share=1) as x:
        x.run(4 * rtt_ms / 1e3)  # the first queries may precede the members' connections
        assert latencies_ms(x, 10 * rtt_ms).max() <= one_round_trip(rtt_ms)


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["m1", "m2", "m3"])
@pytest.mark.parametrize("read_share", [0, 1])
def test_the_nearest_quorum_may_be_lost(lost: str, read_share: int) -> None:
    with Experiment("caspaxos", rtt_ms=REGIONS, read_share=read_share) as x:
        x.run(0.3)
        x.kill(lost)
        latencies_ms(x, 1500)
        rtt_ms = {"m1": 189.2, "m2": 169, "m3": 21.8}[lost]
        assert latencies_ms(x, 500).max() <= one_round_trip(rtt_ms)


@pytest.mark.slow
@pytest.mark.parametrize("rtt_ms", [300, 600])
@pytest.mark.parametrize("read_share", [0, 1])
def test_timeouts_follow_a_delay_that_comes_and_goes(rtt_ms: int, read_share: int) -> None:
    with Experiment("caspaxos", rtt_ms=20, read_share=read_share, client_timeout=10) as x:
        x.run(0.1)
        for member in x.members:
            x.delay(member, ms=(rtt_ms - 20) / 2)
        latencies_ms(x, 30 * rtt_ms)
        assert latencies_ms(x, 5 * rtt_ms).median() <= one_round_trip(rtt_ms)
        x.heal()
        x.run(0.7)
        x.pause(x.leader)
        assert latencies_ms(x, 500).max() < 400


def test_an_outage_does_not_delay_the_next_failover() -> None:
    with Experiment("caspaxos", rtt_ms=10) as x:
        x.run(0.1)
        x.pause(x.members)
        x.run(2.5)
        x.resume()
        x.run(0.2)
        x.pause(x.leader)
        assert latencies_ms(x, 500).max() < 400


@pytest.mark.slow
@pytest.mark.parametrize(("replicas", "rtt_ms"), [(3, 169), (5, 300)])
def test_clients_that_contend_for_a_key_all_make_progress(replicas: int, rtt_ms: int) -> None:
    with Experiment(
        "caspaxos", replicas=replicas, rtt_ms=rtt_ms, clients=4, client_timeout=10
    ) as x:
        x._workload._keys = ["shared"] * 4
        latencies_ms(x, 80 * rtt_ms)
        counts = x.operations().client.value_counts()
        assert len(counts) == 4 and counts.min() >= 5
        assert x.check()
