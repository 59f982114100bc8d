"""CASPaxos works with slow disks, avoids a degraded member, and recovers after healing."""

from typing import Any

import pytest

from raycons.lab import Experiment

pytestmark = pytest.mark.slow

REGIONS = [[0, 30, 150], [30, 0, 160], [150, 160, 0]]


def writes(x: Experiment, seconds: float) -> Any:
    """Run, and return the writes that begin and succeed meanwhile."""
    begin_s = x.now
    x.run(seconds)
    return x.operations().query(f"ok and start_s > {begin_s}")


@pytest.mark.parametrize("sync_s", [0.55, 3])
@pytest.mark.parametrize("first", ["slow", "fast", "dead"])
def test_a_majority_with_slow_disks_makes_progress(sync_s: float, first: str) -> None:
    with Experiment("caspaxos", rtt_ms=30, clients=["m1"], client_timeout=60) as x:
        x.slow_disk(x.members if first == "slow" else ["m2", "m3"], ms=1e3 * sync_s)
        if first == "dead":
            x.kill("m1")
        assert len(writes(x, 20 * sync_s)) >= 10
        assert x.check()


@pytest.mark.parametrize(
    ("fault", "size"),
    [
        *(("delay", ms) for ms in (10, 30, 120)),
        *(("disk", ms) for ms in (100, 60_000)),
        *(("loss", share) for share in (0.1, 0.4)),
    ],
)
def test_a_degraded_member_costs_little(fault: str, size: float) -> None:
    with Experiment("caspaxos", rtt_ms=30) as x:
        healthy = len(writes(x, 1))
        member = x.leader
        if fault == "loss":
            x.cut(member, [other for other in x.members if other != member], loss=size)
        else:
            (x.delay if fault == "delay" else x.slow_disk)(member, ms=size)
        x.run(3)
        assert len(writes(x, 3)) >= 0.7 * 3 * healthy
        assert x.check()


@pytest.mark.parametrize(
    "load", [{}, {"rate": 50}, {"read_share": 1}, {"read_share": 1, "read_level": "stale"}], ids=str
)
@pytest.mark.parametrize("pause_s", [0.5, 4])
def test_a_client_returns_to_the_nearest_member(pause_s: float, load: dict[str, Any]) -> None:
    with Experiment("caspaxos", rtt_ms=REGIONS, clients=["m2"], **load) as x:
        before_ms = writes(x, 1).latency_ms.median()
        x.pause("m2")
        x.run(pause_s)
        x.resume()
        x.run(9)
        assert writes(x, 1).latency_ms.median() < 1.2 * before_ms < 70


def test_the_writers_of_a_hot_key_stay_together() -> None:
    with Experiment("caspaxos", rtt_ms=60, clients=["m1", "m2"], keys=1) as x:
        x.kill("m1")
        x.run(2)
        together = len(writes(x, 3))
        x.restart("m1")
        x.run(9)
        assert len(writes(x, 3)) >= 0.9 * together


@pytest.mark.parametrize("clients", [2, 5])
def test_the_writers_of_a_hot_key_return_together(clients: int) -> None:
    with Experiment("caspaxos", rtt_ms=REGIONS, clients=["m2"] * clients, keys=1) as x:
        healthy = len(writes(x, 1))
        x.pause("m2")
        x.run(1.5)
        x.resume()
        x.run(9)
        assert len(writes(x, 1)) >= 0.9 * healthy


def test_the_writers_of_a_hot_key_leave_a_slow_member() -> None:
    with Experiment("caspaxos", rtt_ms=30, clients=3, keys=1) as x:
        healthy_ms = writes(x, 1).latency_ms.median()
        x.delay(x.leader, ms=70)
        x.run(4)
        assert writes(x, 1).latency_ms.median() < healthy_ms + 40


def test_a_slow_spell_does_not_delay_the_next_failover() -> None:
    with Experiment("caspaxos", rtt_ms=30, client_timeout=60) as x:
        x.slow_disk(x.members, ms=2000)
        x.run(31)
        x.heal()
        x.pause(x.leader)
        assert len(writes(x, 3))


def test_a_pause_from_a_slow_duel_ends_soon_after_healing() -> None:
    with Experiment("caspaxos", rtt_ms=30, clients=["m1"]) as x:
        x.run(0.5)
        member = x._backend.members[1]
        member.engine.proposer._slots[b"key0"].resume_at = member.now + 20
        x.run(7)
        assert member.engine.proposer._slots[b"key0"].resume_at < member.now + 1
