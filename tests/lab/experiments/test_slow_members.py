"""Slow is not down: the rules of docs/internals/slow-members.md, for Raft and MultiPaxos."""

from itertools import combinations
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.raft.replica import RaftReplica
from raycons.lab import Experiment
from raycons.lab.experiments import simulated
from raycons.runtime.cluster.supervision.creation import initial_configuration
from tools.behavior import PROTOCOLS, Case, inject, measure, read_table

pytestmark = pytest.mark.slow
SHARED_ROLES = ["Raft", "MultiPaxos"]
ALL = [*SHARED_ROLES, "separate roles"]


def start(protocol: str, **options: Any) -> Experiment:
    return Experiment(**{"rtt_ms": 40, "client_timeout": 120, **PROTOCOLS[protocol], **options})


def writes_in(x: Experiment, seconds: float) -> int:
    before = x.operations().ok.sum()
    x.run(seconds)
    return int(x.operations().ok.sum() - before)


def lose_on_all_links(x: Experiment, loss: float) -> None:
    for link in combinations(x.members, 2):
        x.cut(*link, loss=loss)


# --- a connected majority makes progress ----------------------------------------------------------


@pytest.mark.parametrize("sync_s", [0.55, 3])
@pytest.mark.parametrize("protocol", ALL)
def test_slow_disks_keep_their_leader_replace_it_and_recover(protocol: str, sync_s: float) -> None:
    with start(protocol, clients=2) as x:
        healthy = writes_in(x, 0.5)
        x.slow_disk(x.members, ms=1e3 * sync_s)
        assert writes_in(x, 4 * sync_s) >= 2
        assert x.elections().empty
        x.kill(x.leader)
        assert writes_in(x, 9 * sync_s) >= 2
        x.heal()
        x.run(1)
        assert writes_in(x, 0.5) >= 0.8 * healthy
    assert x.check()


@pytest.mark.parametrize("sync_s", [0.45, 3])
@pytest.mark.parametrize("voter", [0, 1])
@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_an_election_waits_for_a_slow_voter(protocol: str, voter: int, sync_s: float) -> None:
    with start(protocol) as x:
        x.slow_disk(x.followers[voter], ms=1e3 * sync_s)
        x.run(0.2)
        x.kill(x.leader)
        assert writes_in(x, 8 * sync_s) >= 2
    assert len(x.elections()) <= 2


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_slow_disks_can_transfer_and_add_a_member(protocol: str) -> None:
    with start(protocol) as x:
        x.slow_disk(x.members, ms=700)
        x.run(4)
        x.transfer(x.followers[0])
        x.add()
    assert len(x.elections()) == 1


@pytest.mark.parametrize("protocol", SHARED_ROLES)
@pytest.mark.parametrize("ms", [2000, 60_000])
def test_a_stalled_leader_makes_way_for_a_quorum_that_it_cannot_see(protocol: str, ms: int) -> None:
    with start(protocol) as x:
        x.cut(x.leader, x.followers[0])
        x.slow_disk(x.leader, ms=ms)
        x.run(2)
        assert writes_in(x, 1) > 10


# --- a degraded member costs little more than a dead one ------------------------------------------


def test_no_fault_in_the_table_costs_much_more_than_a_kill() -> None:
    table = read_table()
    for case, behavior in table.items():
        is_exempt = case.fault.startswith("links") and case.role == "leader"
        if case.role != "all" and not is_exempt:
            assert behavior.writes >= 0.7 * table[case._replace(fault="kill")].writes, case


@pytest.mark.sampled(6)
@pytest.mark.parametrize(
    ("protocol", "role", "fault"),
    [
        *((each, "leader", f"disk +{ms} ms") for each in SHARED_ROLES for ms in (30, 450)),
        *((each, "leader", f"loss {percent} %") for each in ALL for percent in (25, 60)),
        *(("separate roles", "leader", f"loss {percent} %") for percent in (3, 5)),
        *(("separate roles", "proxy", f"links +{ms} ms") for ms in (15, 300)),
        *(("separate roles", "replica", f"links +{ms} ms") for ms in (15, 300)),
    ],
)
def test_other_magnitudes_cost_little_more_than_a_kill(
    protocol: str, role: str, fault: str
) -> None:
    killed = read_table()[Case(protocol, role, "kill", 20)]
    assert measure(Case(protocol, role, fault, 20)).writes >= 0.7 * killed.writes


@pytest.mark.parametrize(("loss", "is_last"), [(1, False), (0.3, False), (1, True)])
def test_a_proxy_that_misses_the_replicas_costs_little(loss: float, is_last: bool) -> None:
    with start("separate roles", rtt_ms=20, clients=2) as x:
        if is_last:
            x.kill("m4")
        x.cut("m3", ["m8", "m9", "m10"], loss=loss)
        x.run(1)
        degraded = writes_in(x, 5) / 5  # including the proxy's next try
        x.kill("m3")
        x.run(0.5)
        assert degraded >= 0.85 * writes_in(x, 1)


@pytest.mark.parametrize("protocol", ALL)
def test_leadership_does_not_rotate_if_all_links_are_lossy(protocol: str) -> None:
    with start(protocol) as x:
        first = x.leader
        lose_on_all_links(x, 0.15)
        x.run(12)
    assert [*x.elections().leader.dropna()][1:] == [first]


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_a_well_placed_leader_returns_after_a_trial_that_did_not_help(protocol: str) -> None:
    rtt_ms = [[0, 10, 140], [10, 0, 150], [140, 150, 0]]
    for seed in range(4):
        with start(protocol, rtt_ms=rtt_ms, clients=["m1"], rate=10, seed=seed) as x:
            if x.leader != "m1":
                x.transfer("m1")
            lose_on_all_links(x, 0.05)
            while x.leader == "m1":
                assert x.now < 60, "no trial began"
                x.run(0.5)
            x.run(5)
            x.heal()
            x.run(1)
            assert x.leader == "m1"


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_a_successor_stays_if_it_cannot_hand_back(protocol: str) -> None:
    with start(protocol, replicas=5) as x:
        first = x.leader
        lose_on_all_links(x, 0.1)
        while x.leader in (first, None):
            assert x.now < 60, "no trial began"
            x.run(0.1)
        x.kill(first)
        x.run(5)
    assert x.elections().leader.count() == 1
    assert set(x.messages().query("type == 'TimeoutNow'").sender) == {first}


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_the_next_lossy_leader_hands_over_too(protocol: str) -> None:
    with start(protocol) as x:
        for _ in range(2):
            old = x.leader
            inject(x, "leader", "loss 15 %")
            x.run(5)
            assert x.leader != old
            x.heal()


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_a_leader_stays_if_only_a_follower_is_lossy_or_none_can_replace_it(protocol: str) -> None:
    with start(protocol, clients=2, read_share=0.8) as x:
        inject(x, "follower", "loss 15 %")
        x.run(2)
        x.kill(x.followers[1])
        x.run(2)
    assert x.elections().empty


@pytest.mark.parametrize("protocol", ["Raft", "separate roles"])
def test_two_short_partitions_are_no_loss(protocol: str) -> None:
    with start(protocol) as x:
        for _ in range(2):
            x.run(0.5)
            x.partition(x.leader)
            x.run(0.1)
            x.heal()
        x.run(1)
    assert x.elections().empty


def test_answers_that_wait_for_a_disk_are_no_loss() -> None:
    with start("MultiPaxos", rtt_ms=10) as x:
        x.slow_disk(x.members, ms=100)
        x.remove(x.add())
        x.add()
        x.run(1)
    assert x.elections().empty


def test_a_trial_that_did_not_help_is_forgotten_after_healing() -> None:
    with start("Raft") as x:
        lose_on_all_links(x, 0.15)
        x.run(4)
        x.heal()
        x.run(7)
        old = x.leader
        inject(x, "leader", "loss 25 %")
        x.run(3)
        assert x.leader != old


def test_a_lossy_leader_stays_without_pre_vote() -> None:
    with start("Raft", pre_vote=False) as x:
        inject(x, "leader", "loss 15 %")
        x.run(3)
    assert "TimeoutNow" not in set(x.messages().type)


# --- healing and changes --------------------------------------------------------------------------


@pytest.mark.parametrize("protocol", SHARED_ROLES)
def test_lease_reads_return_after_a_handover_that_failed(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_leases(*arguments: Any) -> Any:
        return replace(initial_configuration(*arguments), lease_s=0.15)

    monkeypatch.setattr(simulated, "initial_configuration", with_leases)
    with start(protocol, read_share=0.5) as x:
        with monkeypatch.context() as patch:
            patch.setattr(RaftReplica, "become_candidate", lambda *_, release: None)
            patch.setattr(MultiPaxosReplica, "become_candidate", lambda *_, release: None)
            inject(x, "leader", "loss 25 %")
            x.run(2)
            x.heal()
            x.run(4)
        assert "TimeoutNow" in set(x.messages().type)
        x.run(4)
    assert x.operations().query("kind == 'read' and start_s > 9").latency_ms.median() < 5


def test_a_client_keeps_a_healthy_replica() -> None:
    with start("separate roles") as x:
        x.slow_disk(x.members, ms=50)
        x.run(7)
    assert x.messages().query("type == 'Submit'").sender.nunique() == 1


def test_a_proxy_keeps_its_slots_after_one_fetch() -> None:
    with start("separate roles", clients=2) as x:
        x.kill("m4")
        x.run(0.5)
        x.cut("m3", ["m8", "m9", "m10"])
        x.run(0.12)
        x.heal()
        x.run(1)
    assert "CatchUp" in set(x.messages().type)
    assert set(x.messages().query("type == 'Accept'").sender) <= {"m3", "m4"}


def test_a_lossy_replica_leaves_the_leader_a_proxy() -> None:
    with start("separate roles", rtt_ms=20, clients=6) as x:
        x.cut("m8", ["m1", "m2", "m3", "m4"], loss=0.1)
        x.run(5)
    assert set(x.messages().query("type == 'Accept'").sender) == {"m3", "m4"}


def test_a_healed_proxy_gets_slots_again() -> None:
    def relays_in(seconds: float) -> int:
        query = "type == 'Relay' and receiver == 'm3'"
        before = x.messages().query(query)["count"].sum()
        x.run(seconds)
        return int(x.messages().query(query)["count"].sum() - before)

    with start("separate roles") as x:
        x.delay("m3", ms=30)
        x.run(1)
        assert relays_in(1) == 0
        x.heal()
        assert relays_in(5) > 3


@pytest.mark.parametrize("clients", [1, 4])
@pytest.mark.parametrize("rtt_ms", [10, 100])
def test_adding_a_member_costs_multipaxos_three_round_trips(rtt_ms: int, clients: int) -> None:
    with start("MultiPaxos", rtt_ms=rtt_ms, election_timeout_ms=1000, clients=clients) as x:
        x.run(10 * rtt_ms / 1e3)
        x.add()
        x.run(5 * rtt_ms / 1e3)
    writes = x.operations()
    gaps_ms = (1e3 * writes.start_s + writes.latency_ms).sort_values().diff()
    round_trips = gaps_ms / writes.latency_ms.median()
    assert (round_trips[round_trips > 1.3] - 1).sum() < 3.5
