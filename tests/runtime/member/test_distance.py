"""What a member reports, and what it keeps doing on time, when its peers are far away."""

from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.config import RaftSettings
from raycons.consensus.common.reads import ROUNDS_PER_TRIP
from raycons.consensus.common.rounds import MAX_ROUNDS
from raycons.consensus.configuration import Configuration, Role
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.spec import experiment_spec
from raycons.lab.experiments.workload import Workload
from raycons.runtime.cluster.supervision.creation import initial_configuration
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.member.serving.proposals import DUE_INTERVAL_S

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


@pytest.mark.slow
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


@pytest.mark.slow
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
        reads = member.replica.leadership.reads
        assert len(reads.waiting) < 0.15 * 300
        rounds.append(len(reads.in_flight))
    assert max(rounds) < MAX_ROUNDS
    assert rounds[-1] < ROUNDS_PER_TRIP + 4


def test_expiries_follow_each_other_by_a_round_trip(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = start(protocol, 40)
    monkeypatch.setattr(leader(group).engine._due, "_next_command", lambda now: b"\xc0")
    group.run(2 * DUE_INTERVAL_S)
    assert group.commit_index() > 10


def test_a_followers_pause_does_not_prolong_a_failed_transfer(protocol: str) -> None:
    group = start(protocol, 2)
    member = leader(group)
    resumed, successor = member.replica.leadership.successors()
    group.pause(resumed)
    group.run(10.0)
    group.resume(resumed)
    group.run(0.01)
    group.pause(successor)
    assert group.request_transfer(member.id, successor)
    assert group.run(1.2, until=lambda: not member.replica.transferee)


def test_a_distant_learner_causes_no_warning_and_can_join_under_load(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_last_as(role: Role, configuration: Configuration) -> Configuration:
        *voters, last = configuration.peers
        return replace(configuration, peers=(*voters, replace(last, role=role)))

    monkeypatch.setattr(
        "raycons.lab.experiments.simulated.initial_configuration",
        lambda *arguments: with_last_as(Role.LEARNER, initial_configuration(*arguments)),
    )
    group = start(protocol, 100, replicas=2, raft=RaftSettings(caught_up_entries=2))
    member = leader(group)
    assert not warnings(group)
    replica = member.replica
    for write in range(100):
        if write == 10:
            join = partial(with_last_as, Role.JOINING)
            replica.propose_change(join, replica.configuration_index, member.now)
        replica.propose(b"\xc0", MACHINE, 1, member.now)
        member.end_turn()
        group.run(0.02)
    assert replica.configuration.voters == {1, 2}
