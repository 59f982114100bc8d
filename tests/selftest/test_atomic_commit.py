"""Three atomic commit protocols: who blocks, what breaks, and what it costs.

The verdicts are found by the explorer. So a change of a protocol that matters changes its verdict.
"""

import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raycons.consensus.commitment import coordinator as shipped
from raycons.errors import BadArgument
from raycons.selftest.atomic_commit import paxos_commit, three_phase, two_phase
from raycons.selftest.atomic_commit.contract import Role
from raycons.selftest.atomic_commit.costs import Costs, costs_of
from raycons.selftest.atomic_commit.protocols import (
    FAILURES,
    PARTICIPANTS,
    PROTOCOLS,
    analyze_protocol,
)
from raycons.selftest.atomic_commit.state_space import CommitStateSpace, FailureModel
from raycons.selftest.atomic_commit.verdict import Verdict, check_all_states
from raycons.selftest.model_checking.explorer import explore
from raycons.selftest.mutants.patch import Patch
from tests.consensus.runner import Run

DOCS = Path(__file__).parents[2] / "docs" / "internals"
THREE = ("p1", "p2", "p3")
CRASH = FailureModel(crashes=1)


def page(name: str) -> str:
    return (DOCS / f"{name}.md").read_text()


def cut(*names: str, crashes: int = 0) -> FailureModel:
    return FailureModel(crashes, frozenset(names))


def verdict(roles: tuple[Role, ...], faults: FailureModel) -> Verdict:
    return check_all_states("", CommitStateSpace(roles, faults))


# --- the verdicts ---------------------------------------------------------------------------------


def test_two_phase_commit_blocks_if_its_coordinator_crashes() -> None:
    found, (chart, *_) = analyze_protocol("2pc")
    crash, partition, both = found.verdicts
    assert (crash.blocked, crash.broken) == (["p1", "p2"], None)
    assert crash.story == ["c starts", "c -> p1: prepare", "c -> p2: prepare", "c crashes"]
    assert "p2: blocked" in chart.text()
    assert (partition.blocked, partition.broken) == ([], None)
    assert (both.blocked, both.broken) == (["p1", "p2"], None)


@pytest.mark.slow
def test_three_phase_commit_does_not_block_but_a_partition_breaks_it() -> None:
    found, charts = analyze_protocol("3pc")
    crash, partition, both = found.verdicts
    assert (crash.blocked, crash.broken) == ([], None)
    assert "p1 takes over" in crash.story
    assert partition.broken == "p1 has committed, p2 has aborted"
    assert "p2 is cut off" in partition.story
    assert both.broken is not None
    assert charts[1].title.endswith(partition.broken)
    assert charts[1].text() in page("protocols"), "put the new chart into the page"


@pytest.mark.slow
def test_paxos_commit_neither_blocks_nor_breaks() -> None:
    found, charts = analyze_protocol("paxos")
    for each in found.verdicts:
        assert (each.blocked, each.broken) == ([], None)
        assert f" {each.states:,} " in page("verification")
    for chart in charts:
        assert "p1: committed" in chart.text()
        assert "p2: committed" in chart.text()
    assert "c: crashes" in charts[2].text()
    assert "p2: is cut off" in charts[2].text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("actors", "faults", "blocked", "broken"),
    [
        pytest.param(two_phase.actors(THREE), CRASH, True, False, id="2pc-three-participants"),
        pytest.param(
            two_phase.actors(THREE), cut("p1", "p2"), False, False, id="2pc-larger-side-cut-off"
        ),
        pytest.param(
            paxos_commit.actors(("p1",), ("a1", "a2", "a3")),
            FailureModel(crashes=2),
            True,
            False,
            id="paxos-majority-of-acceptors-down",
        ),
        pytest.param(
            three_phase.actors(THREE), FailureModel(crashes=2), False, False, id="3pc-two-crashes"
        ),
        pytest.param(
            three_phase.actors(PARTICIPANTS), cut("c"), False, True, id="3pc-coordinator-cut-off"
        ),
    ],
)
def test_the_verdicts_hold_in_other_scopes(
    actors: tuple[Role, ...], faults: FailureModel, blocked: bool, broken: bool
) -> None:
    found = verdict(actors, faults)
    assert (bool(found.blocked), found.broken is not None) == (blocked, broken)


@pytest.mark.slow
@pytest.mark.parametrize(
    "cut_off", [("p2", "a3"), ("c", "a1", "a2"), ("p1", "p2", "a1")], ids=" and ".join
)
def test_paxos_commit_keeps_its_promise_when_more_fails(cut_off: tuple[str, ...]) -> None:
    """Some of all ways through a crash and a partition, which together have millions of states."""
    scope = CommitStateSpace(PROTOCOLS["paxos"].actors, cut(*cut_off, crashes=1))
    draw = random.Random(7)
    ends = set()
    for _ in range(150):
        state = scope.initial()
        while following := [after for _, after in scope.successors(state)]:
            state = draw.choice(following)
            assert scope.violation(state) is None
        ends.add(frozenset(scope.stage(state, name) for name in PARTICIPANTS))
    assert len(ends) > 1


# --- planted changes ------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("roles", "faults", "function", "old", "new"),
    [
        pytest.param(
            PROTOCOLS["2pc"].actors,
            CRASH,
            two_phase.Participant.on_timeout,
            "self.stage is TransactionState.WORKING",
            "not self.stage.is_final",
            id="2pc-participant-aborts-after-its-vote",
        ),
        pytest.param(
            PROTOCOLS["2pc"].actors,
            CRASH,
            two_phase.Coordinator.receive,
            "counted.yes == set(self.participants)",
            "counted.yes",
            id="2pc-first-vote-decides",
        ),
        pytest.param(
            PROTOCOLS["3pc"].actors,
            CRASH,
            three_phase.Coordinator.receive,
            "heard._pre_commit()",
            "heard._decide(TransactionState.COMMITTED)",
            id="3pc-without-its-second-phase",
        ),
        pytest.param(
            PROTOCOLS["3pc"].actors,
            FailureModel(crashes=2),
            three_phase.Participant.on_timeout,
            "not self.moved | unreachable >= set(self.others)",
            "False",
            id="3pc-successor-decides-before-the-others-have-moved",
        ),
        pytest.param(
            PROTOCOLS["3pc"].actors,
            FailureModel(crashes=2),
            three_phase.Participant.receive,
            "if term >= self.term",
            "if True",
            id="3pc-replaced-coordinator-is-obeyed",
        ),
        pytest.param(
            paxos_commit.actors(PARTICIPANTS, ("a1",)),
            cut("p2"),
            paxos_commit.Acceptor.receive,
            "if ballot >= self.promised",
            "if True",
            id="paxos-votes-accepted-below-the-promise",
        ),
        pytest.param(
            PROTOCOLS["paxos"].fewer,
            FAILURES["both"],
            paxos_commit.Participant._on_promise,
            "newest_vote_is_yes(reported, name)",
            "False",
            id="paxos-accepted-votes-ignored",
        ),
        pytest.param(
            PROTOCOLS["paxos"].actors,
            cut("p2"),
            paxos_commit.is_majority,
            "len(some) * 2 > len(acceptors)",
            "len(some) > 0",
            id="paxos-one-acceptor-is-enough",
        ),
    ],
)
def test_a_planted_change_breaks_atomicity(
    roles: tuple[Role, ...], faults: FailureModel, function: Callable[..., Any], old: str, new: str
) -> None:
    with Patch() as patch:
        patch.edit(function, old, new)
        found = explore(CommitStateSpace(roles, faults))
    assert found.broken is not None


def test_a_planted_change_blocks_paxos_commit() -> None:
    with Patch() as patch:
        patch.edit(paxos_commit.is_majority, "len(some) * 2 > len(acceptors)", "len(some) > 2")
        found = verdict(paxos_commit.actors(("p1",), ("a1", "a2", "a3")), CRASH)
    assert found.blocked
    assert found.broken is None


def test_a_protocol_that_is_not_there() -> None:
    with pytest.raises(BadArgument, match="2pc, 3pc, paxos"):
        analyze_protocol("4pc")


# --- costs ----------------------------------------------------------------------------------------


def test_a_write_of_the_cluster_costs_what_raft_sends() -> None:
    run = Run()
    for line in ("cluster 3", "elect 1", "settle", "reset", "propose 1 a", "settle"):
        run.line(line)
    between_members = run.world.delivered.total()
    assert write(3) == Costs(4, 2 + between_members, 3)


def write(members: int) -> Costs:
    """One write to a raycons cluster: request, append, its acknowledgement, answer."""
    return Costs(4, 2 + 2 * (members - 1), members)


def costs_of_raycons(participants: tuple[str, ...], members: int) -> Costs:
    """Run one transaction of the shipped coordinator."""
    core = shipped.Coordinator(participants)
    costs = Costs()
    round = core.begin()
    while round:
        following: list[shipped.Request] = []
        requests = Costs()  # of the databases, which work in parallel
        for request in round:
            match request:
                case shipped.Prepare(name):
                    requests = Costs(2, requests.messages + 2, requests.forced_writes + 1)
                    following += core.voted(name, shipped.Vote.YES)
                case shipped.Decide(outcome):
                    costs += write(members)
                    following += core.decided(outcome)
                case shipped.Finish(name):
                    requests = Costs(1, requests.messages + 1, requests.forced_writes + 1)
                    following += core.finished(name, done=True)
        costs += requests
        round = following
    return costs


def test_the_table_in_the_docs_has_the_counted_costs() -> None:
    counted = [costs_of(protocol.actors) for protocol in PROTOCOLS.values()]
    counted.append(costs_of_raycons(PARTICIPANTS, members=3))
    for field in Costs.__struct_fields__:
        name = field.replace("_", " ")
        row = re.search(rf"^\| {name} \| ([\d| ]+) \|$", page("protocols"), re.MULTILINE)
        assert row is not None, f"docs/internals/protocols.md has no row {name!r}"
        shown = [int(cell) for cell in re.findall(r"\d+", row[1])]
        assert shown == [getattr(costs, field) for costs in counted]
