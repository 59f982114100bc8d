"""What a member reports, and what it keeps doing on time, when its peers are far away."""

from __future__ import annotations

from typing import Any

import pytest

from raycons.consensus.reads import MAX_ROUNDS
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.spec import experiment_spec
from raycons.lab.experiments.workload import Workload
from raycons.member.engine import DUE_INTERVAL_S

pytestmark = pytest.mark.parametrize("protocol", ["raft", "multipaxos"])


def start(protocol: str, rtt_ms: float, **more: Any) -> SimulatedBackend:
    no_clients = Workload(0, 0, 5.0, 0.0, "linearizable")
    return SimulatedBackend(experiment_spec(protocol, rtt_ms=rtt_ms, **more), no_clients, seed=1)


def leader(group: SimulatedBackend) -> Any:
    group.run(6.0)
    return group.members[group.leadership().leader]


def warnings(group: SimulatedBackend) -> str:
    members: Any = group.members.values()
    return "".join(each.engine.status(each.now)["timeout_warning"] for each in members)


@pytest.mark.parametrize("rtt_ms", [100, 900])  # the second elects no leader
def test_a_short_election_timeout_is_reported(
    protocol: str, rtt_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    group, logged = start(protocol, rtt_ms), list[str]()
    for member in group.members.values():
        monkeypatch.setattr(member, "event", lambda name, fields: logged.append(name))
    group.run(10.0)
    assert f"200 ms is too short for round trips of {rtt_ms // 10}" in warnings(group)
    assert 1 <= logged.count("election-timeout-too-short") <= len(group.members)


def test_a_paused_follower_is_not_mistaken_for_a_distant_one(protocol: str) -> None:
    group = start(protocol, 40)
    follower = leader(group).id % 3 + 1
    for pause_s in (1.0, 5.0):
        group.pause(follower)
        group.run(pause_s)
        group.resume(follower)
        assert not group.run(3.0, until=lambda: bool(warnings(group)))


def test_a_stream_of_reads_has_few_rounds_in_flight(protocol: str) -> None:
    group = start(protocol, 300, election_timeout_ms=1500)
    member = leader(group)
    rounds = []
    for read in range(1, 1000):
        member.replica.read(read, member.now)
        member.end_turn()
        group.run(0.001)
        assert len(member.replica.waiting_reads) < 0.15 * 300
        rounds.append(len(member.replica.rounds))
    assert max(rounds) < MAX_ROUNDS
    assert rounds[-1] < 12


def test_expiries_follow_each_other_by_a_round_trip(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = start(protocol, 40)
    monkeypatch.setattr(leader(group).engine, "_due_command", lambda now: b"\xc0")
    group.run(2 * DUE_INTERVAL_S)
    assert group.commit_index() > 10
