"""Arguments, refused steps, and what only virtual time can show exactly."""

from collections.abc import Callable
from itertools import combinations
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import numpy as np
import pandas as pd
import pytest

import raycons
from raycons.lab import Experiment, MultiPaxos, Raft
from raycons.lab.variants.links import one_way_delays

from .variants import ElectedByHalf, FlexiblePaxos, FlexibleRaft


def failover(protocol: Any = "raft", seed: int = 0, look: bool = False) -> Experiment:
    x = Experiment(protocol, rtt_ms=20, read_share=0.2, seed=seed)
    x.run(0.2)
    if look:
        x.logs(), x.trace(), x.check()
    x.pause(x.leader)
    x.run(0.8)
    return x


@pytest.mark.slow
def test_the_seed_alone_determines_a_run() -> None:
    assert failover().operations().equals(failover(look=True).operations())
    assert not failover().operations().equals(failover(seed=1).operations())


@pytest.mark.slow
@pytest.mark.parametrize("rules", [Raft, MultiPaxos])
def test_the_documented_rules_are_the_shipped_ones(rules: Any) -> None:
    assert failover(rules).trace().events == failover(rules.protocol).trace().events


@pytest.mark.parametrize("rules", [Raft, MultiPaxos])
def test_a_variant_chooses_each_members_timeout(rules: Any) -> None:
    class Ranked(rules):
        def election_timeout(self) -> float:
            return {"m3": 0.25, "m1": 0.5, "m2": 2}[self.member]

    [row] = failover(Ranked).elections().itertuples()
    assert (row.cause, row.leader) == ("pause m3", "m1")
    assert row.detection_ms == pytest.approx(500, abs=25)


@pytest.mark.slow
@pytest.mark.parametrize("variant", [FlexibleRaft, FlexiblePaxos])
def test_both_quorums_of_a_variant_take_effect(variant: Any) -> None:
    x = Experiment(variant, replicas=5, rtt_ms=20, read_share=0.3)
    down = x.followers[:3]
    x.kill(down)
    x.run(1)
    assert x.operations().ok.sum() > 30
    x.kill(x.leader)
    x.restart(down[:2])
    with pytest.raises(raycons.Unavailable, match="no election"):
        x.wait_for("election", timeout=2)
    x.restart(down[2])
    x.wait_for("election")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("pre_vote", [True, False])
def test_a_split_vote_needs_no_lucky_seed(seed: int, pre_vote: bool) -> None:
    x = Experiment(pre_vote=pre_vote, rtt_ms=10, seed=seed)
    x.pause(x.leader)
    x.time_out(x.followers)
    x.wait_for("election")
    assert x.trace().elections[0].is_split == (not pre_vote)


def test_two_leaders_in_a_term_are_a_violation() -> None:
    x = Experiment(ElectedByHalf, replicas=4, pre_vote=False, clients=0, rtt_ms=10)
    x.run(0.1)
    one, two, three = x.followers
    x.partition(one, two)
    x.time_out(one, three)
    x.run(0.1)
    assert x.check().invariant == "election safety"


def test_the_cause_of_an_election_is_the_step_that_stopped_the_writes() -> None:
    x = Experiment(replicas=5, rtt_ms=20)
    leader = x.leader
    x.kill(x.followers[0])
    x.run(0.2)
    x.pause(leader)
    x.run(0.1)
    x.restart()
    x.run(1)
    assert x.elections().cause.dropna().tolist() == [f"pause {leader}"]


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "recovers"), [("raft", False), ("multipaxos", True)])
def test_if_only_a_stale_member_reaches_a_majority(protocol: str, recovers: bool) -> None:
    x = Experiment(protocol, replicas=5, rtt_ms=40, client_timeout=1)
    leader, (hub, *others) = x.leader, x.followers
    x.partition(hub)
    x.run(0.15)
    x.heal()
    x.partition(leader)
    for pair in combinations(others, 2):
        x.cut(*pair)
    x.run(10)
    assert set(x.operations().query("start_s > 1").ok) == {recovers}
    assert x.check()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "message"),
    [
        (lambda x: x.kill("m3", "m1"), "cannot kill m1: it is down"),
        (lambda x: x.resume(1), "cannot resume m1: it is down"),
        (lambda x: x.restart("m2"), "cannot restart m2: it is paused"),
        (lambda x: x.kill("m4"), "expected one of m1, m2, m3"),
        (lambda x: x.kill(None), "no leader yet"),
        (lambda x: x.pause(), "no member to pause"),
        (lambda x: x.cut("m1", 1), "named twice"),
        (lambda x: x.partition(x.members), "none would be on the other side"),
        (lambda x: x.heal("m3"), "not named in a cut"),
        (lambda x: x.delay("m1", ms=-1), "expected milliseconds"),
        (lambda x: x.transfer("m2"), "it is paused"),
        (lambda x: x.time_out("m3"), "a leader has no election timer"),
        (lambda x: x.run(-1), "seconds above 0"),
        (lambda x: x.save("x.gif"), "must end in .svg, .png, .pdf, .html or .raycons"),
    ],
)
def test_an_impossible_step_changes_nothing(step: Callable[[Any], None], message: str) -> None:
    x = Experiment(clients=0)
    x.transfer("m3")
    x.kill(np.int64(1))
    x.pause("m2")
    with pytest.raises(raycons.BadArgument, match=message):
        step(x)
    assert (x.leader, x.followers) == ("m3", [])


def test_a_transfer_that_fails_raises() -> None:
    x = Experiment(clients=0)
    x.partition(x.followers[0])
    with pytest.raises(raycons.Unavailable, match="did not become the leader"):
        x.transfer(x.followers[0])


class ChangesAHandler(Raft):
    def receive_request_vote(self) -> None: ...


class LacksAnArgument(Raft):
    def may_commit(self, entry: Any) -> None: ...


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"protocol": "zab"}, "expected 'raft'"),
        ({"protocol": Raft()}, "a subclass of"),
        ({"protocol": ChangesAHandler}, "no member would call it"),
        ({"protocol": LacksAnArgument}, r"must accept \(self, entry, term\)"),
        ({"protocol": FlexiblePaxos, "roles": raycons.Roles()}, "defines its own quorums"),
        ({"protocol": "caspaxos", "pre_vote": False}, "no elections"),
        ({"election_timeout_ms": 50, "heartbeat_ms": 60}, "more than heartbeat"),
        ({"rtt_ms": [[0, 1], [1, 0]], "replicas": 3}, "each of the 3 members"),
        ({"rtt_ms": -1}, "expected milliseconds"),
        ({"read_share": 50}, "from 0 to 1"),
        ({"read_level": "fresh"}, "'linearizable', 'session' or 'stale'"),
        ({"backend": "real"}, "'simulated' or 'ray'"),
    ],
)
def test_bad_arguments_are_explained(options: dict[str, Any], message: str) -> None:
    with pytest.raises(raycons.BadArgument, match=message):
        Experiment(**options)


def test_a_matrix_can_be_an_array_or_a_data_frame() -> None:
    matrix = np.full((2, 2), 20)
    for rtt_ms in (np.float32(20), matrix, pd.DataFrame(matrix, columns=["east", "west"])):
        assert one_way_delays(rtt_ms, 2) == {(1, 2): 0.01, (2, 1): 0.01}


def test_the_picture_has_the_logs_with_their_commit_indexes(tmp_path: Path) -> None:
    failover().save(tmp_path / "x.svg")
    picture = ElementTree.parse(tmp_path / "x.svg").getroot()
    assert {"throughput", "latency", "logs", "leader, term 2"} <= set(picture.itertext())
    entries = picture.findall("*[@class='committed']")
    assert len({entry[0].get("fill") for entry in entries}) == 2
    assert len(picture.findall("*[@class='now']")) == 3


@pytest.mark.parametrize("protocol", ["raft", "multipaxos", "caspaxos"])
def test_an_experiment_has_results_before_its_first_step(protocol: str) -> None:
    x = Experiment(protocol, replicas=1, clients=0)
    assert x.operations().empty and x.elections().empty and x.messages().empty
    assert not x.trace().elections
    assert "<img" in x._repr_html_()


@pytest.mark.parametrize("rules", [Raft, MultiPaxos])
def test_a_variants_timeout_also_applies_after_a_kill(rules: Any) -> None:
    class Slow(rules):
        def election_timeout(self) -> float:
            return self.random.uniform(1, 2)

    x = Experiment(Slow, rtt_ms=20)
    x.kill(x.leader)
    x.wait_for("election")
    assert x.now > 0.9


def test_reads_end_a_failover_that_the_leaders_fault_began() -> None:
    x = Experiment(replicas=5, rtt_ms=20, read_share=1)
    leader = x.leader
    x.kill(x.followers[0])
    x.pause(leader)
    x.run(1)
    won = x.elections().iloc[-1]
    assert won.cause == f"pause {leader}" and won.failover_ms < 1000
