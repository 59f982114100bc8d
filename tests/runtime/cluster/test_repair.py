"""The supervisor's decisions about repair, as pure functions."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.shapes import Weights
from raycons.runtime.cluster.eligibility import DRAINING, SPOT
from raycons.runtime.cluster.hosts import HostReport
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision import membership, supervising
from raycons.runtime.cluster.supervision.placement import (
    host_for_addition,
    host_for_replacement,
    spread_replicas,
)
from raycons.runtime.cluster.supervision.repair import (
    DiscardLearner,
    DowntimeTracker,
    KillStrayActor,
    Rebalancer,
    RepairPlan,
    ReplaceReplica,
    RestartReplica,
    next_rebalancing_step,
    plan_repair,
)
from raycons.runtime.cluster.supervision.supervising import SupervisorLoop
from raycons.runtime.member.clock import boottime

GRACE_S = 30.0


def configuration(
    *hosts: str, joining: Peer | None = None, outgoing: int = 0, reserved: tuple[int, ...] = ()
) -> Configuration:
    """Voters 1, 2, ... on these hosts."""
    peers = [
        Peer(id, 100 + id, Role.VOTER, leaving=id == outgoing, host=host)
        for id, host in enumerate(hosts, 1)
    ]
    if joining is not None:
        peers.append(joining)
    return Configuration(peers=tuple(peers), next_id=10, reserved=reserved)


def decide(
    members: Configuration,
    states: Mapping[int, str],
    *,
    lost_for_s: Mapping[int, float] | None = None,
    alive: tuple[str, ...] = ("a", "b", "c"),
) -> RepairPlan:
    now = 1000.0
    return plan_repair(
        configuration=members,
        states=states,
        lost_since={id: now - ago for id, ago in (lost_for_s or {}).items()},
        alive=alive,
        now=now,
        grace_s=GRACE_S,
    )


HEALTHY = {1: "serving", 2: "serving", 3: "serving"}


def test_nothing_is_done_while_all_serve() -> None:
    assert decide(configuration("a", "b", "c"), HEALTHY) == RepairPlan((), ())


def test_a_replica_that_is_away_is_given_time() -> None:
    decided = decide(
        configuration("a", "b", "c"), HEALTHY | {2: "unreachable"}, lost_for_s={2: 10.0}
    )
    assert decided.steps == ()
    assert decided.notes == ("replica 2 is unreachable; it is replaced in 20 s unless it returns",)


def test_after_the_grace_period_it_is_replaced_on_a_free_host() -> None:
    decided = decide(
        configuration("a", "b", "c"),
        {1: "serving", 3: "serving"},
        lost_for_s={2: 31.0},
        alive=("a", "c", "d"),
    )
    assert decided.steps == (ReplaceReplica(2, "d", "replica 2 is gone"),)


def lost_for_most(cycle: list[str], seconds: int) -> float:
    """The longest loss that counts against a replica that repeats these states, one a second."""
    losses, longest = DowntimeTracker(), 0.0
    for second in range(seconds):
        losses.record({1, 2}, {1: "serving", 2: cycle[second % len(cycle)]}, second)
        assert 1 not in losses.down_since
        longest = max(longest, *(second - since for since in losses.down_since.values()), 0.0)
    return longest


def test_a_member_that_fails_repeatedly_stays_counted_as_lost() -> None:
    failing = ["serving"] * 3 + ["failed"] * 10 + ["gone"]
    assert lost_for_most(failing, 60) > GRACE_S
    killed = ["serving"] * 3 + ["gone"] * 10
    assert lost_for_most(killed, 60) < GRACE_S
    recovering = ["failed"] * 10 + ["serving"] * 60
    assert lost_for_most(recovering, 600) < GRACE_S


def test_no_host_gets_a_second_voter() -> None:
    decided = decide(
        configuration("a", "b", "c"),
        {1: "serving", 3: "serving"},
        lost_for_s={2: 3000.0},
        alive=("a", "c"),
    )
    assert decided.steps == ()
    assert "no host is free of other voters" in decided.notes[0]


def test_on_one_machine_the_machine_is_used_again() -> None:
    decided = decide(
        configuration("a", "a", "a"), HEALTHY | {2: "vacant"}, lost_for_s={2: 2.0}, alive=("a",)
    )
    assert decided.steps == (ReplaceReplica(2, "a", "replica 2 is vacant"),)


def test_a_vacant_or_retired_member_is_replaced_at_once() -> None:
    for state in ("vacant", "retired"):
        decided = decide(configuration("a", "b", "c"), HEALTHY | {2: state}, lost_for_s={2: 1.5})
        assert decided.steps == (ReplaceReplica(2, "b", f"replica 2 is {state}"),)


def test_one_replacement_at_a_time() -> None:
    away = {1: 100.0, 2: 100.0}
    states = {1: "unreachable", 2: "unreachable", 3: "serving"}
    decided = decide(
        configuration("a", "b", "c", "d", "e"),
        states | {4: "serving", 5: "serving"},
        lost_for_s=away,
        alive=("c", "d", "e", "f", "g"),
    )
    assert decided.steps == (ReplaceReplica(1, "f", "replica 1 is unreachable"),)


def test_the_lost_member_with_the_most_weight_is_replaced_first() -> None:
    weights = Weights(((1, 1), (2, 1), (3, 2), (4, 2), (5, 1)))
    members = msgspec.structs.replace(configuration("a", "b", "c", "d", "e"), shape=weights)
    states = {1: "serving", 2: "unreachable", 3: "unreachable", 4: "serving", 5: "serving"}
    decided = decide(members, states, lost_for_s={2: 100.0, 3: 100.0}, alive=("a", "d", "e", "f"))
    assert decided.steps == (ReplaceReplica(3, "f", "replica 3 is unreachable"),)


def test_a_change_under_way_is_left_to_finish() -> None:
    lost = {2: 100.0}
    states = {1: "serving", 2: "unreachable", 3: "serving", 4: "serving"}
    joining = Peer(4, 7, Role.JOINING, replaces=2, host="d")
    decided = decide(configuration("a", "b", "c", joining=joining), states, lost_for_s=lost)
    assert decided == RepairPlan((), ("replica 4 joins in place of replica 2",))
    joint = configuration("a", "b", "c", outgoing=2)
    assert decide(joint, HEALTHY, lost_for_s=lost).steps == ()


def test_a_joining_replica_that_was_lost_is_taken_out_again() -> None:
    joining = Peer(4, 7, Role.JOINING, replaces=2, host="d")
    states = {1: "serving", 2: "unreachable", 3: "serving", 4: "vacant"}
    decided = decide(
        configuration("a", "b", "c", joining=joining), states, lost_for_s={2: 100.0, 4: 2.0}
    )
    assert [type(step) for step in decided.steps] == [DiscardLearner]


def test_a_replica_without_an_actor_is_revived_where_its_host_lives() -> None:
    decided = decide(
        configuration("a", "b", "c"), {1: "serving", 2: "gone"}, lost_for_s={2: 1.0, 3: 1.0},
        alive=("a", "b"),
    )  # fmt: skip
    assert decided.steps == (RestartReplica(2, "b"),)


def test_actors_outside_the_configuration_are_swept_but_not_newer_ones() -> None:
    members = configuration("a", "b", "c", reserved=(5,))
    states = HEALTHY | {4: "serving", 5: "made", 10: "serving"}
    assert decide(members, states).steps == (KillStrayActor(4), KillStrayActor(5))


def test_members_that_share_a_host_move_one_by_one_to_free_ones() -> None:
    shared = configuration("a", "a", "a")
    assert next_rebalancing_step(shared, ["a"], leader=1) is None
    assert next_rebalancing_step(shared, ["a", "b", "c"], leader=1) == ReplaceReplica(
        2, "b", "replica 2 shares host a, and b is free"
    )
    for leader, moves in ((1, 3), (3, 1)):
        step = next_rebalancing_step(configuration("a", "b", "a"), ["a", "b", "c"], leader)
        assert step is not None and (step.lost, step.host) == (moves, "c")


def test_nobody_moves_where_members_are_spread_as_far_as_the_hosts_go() -> None:
    assert (
        next_rebalancing_step(configuration("a", "b", "c"), ["a", "b", "c", "d"], leader=1) is None
    )
    assert next_rebalancing_step(configuration("a", "b", "a"), ["a", "b"], leader=1) is None
    assert (
        next_rebalancing_step(configuration("a", "b", "a", "b", "c"), ["a", "b", "c"], leader=1)
        is None
    )


def test_roles_apart_are_spread_each_for_itself() -> None:
    hosts = "aabbcc"  # two proposers, two proxies, two replicas: each pair shares a host
    members = Configuration(
        tuple(
            Peer(id, 0, Role.LEARNER, host=host, duty=duty)
            for id, (host, duty) in enumerate(
                zip(hosts, sorted([Duty.PROPOSER, Duty.PROXY, Duty.REPLICA] * 2), strict=True), 1
            )
        ),
        next_id=7,
    )
    step = next_rebalancing_step(members, ["a", "b", "c"], leader=1)
    assert step is not None and (step.lost, step.host) == (2, "b")


def test_a_move_waits_for_the_grace_period_and_the_next_for_another() -> None:
    move, moves = ReplaceReplica(2, "b", "why"), Rebalancer()
    assert moves.due(move, 100.0, GRACE_S) == RepairPlan((), ("why; it moves there in 30 s",))
    assert moves.due(move, 129.0, GRACE_S).steps == ()
    assert moves.due(move, 130.0, GRACE_S).steps == (move,)
    assert moves.due(move, 159.0, GRACE_S).steps == ()
    assert moves.due(None, 160.0, GRACE_S) == RepairPlan((), ())
    assert moves.due(move, 161.0, GRACE_S).steps == ()


@pytest.mark.parametrize(
    ("homes", "alive", "excluded", "expected"),
    [
        ("aaa", "ab", {}, "moves in 30 s"),
        ("aaa", "a", {}, "stays"),  # b has left since the survey
        ("aaa", "ab", {"b": SPOT}, "stays"),
        ("abc", "abcd", {}, "stays"),
        ("abc", "abcd", {"c": SPOT}, "moves in 30 s"),
        ("abc", "abcd", {"c": DRAINING}, "moves now"),
    ],
)
def test_a_member_moves_only_to_a_living_host_that_may_hold_it(
    homes: str, alive: str, excluded: dict[str, str], expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    surveys = []

    async def survey(settings: ClusterSettings) -> None:
        surveys.append(settings)

    async def excluded_nodes(selector: None) -> dict[str, str]:
        return excluded

    keeper: Any = SupervisorLoop.__new__(SupervisorLoop)
    keeper._hosts = [HostReport(host=host, node=host, hostname=host, root="/") for host in "abcd"]
    keeper._surveyed_at, keeper._leader, keeper._inspect_hosts = float("-inf"), 1, survey
    keeper._moves = Rebalancer()
    actors = SimpleNamespace(cluster_spec=SimpleNamespace(settings=ClusterSettings()))
    nodes = [{"NodeID": node, "Alive": node in alive} for node in "abcd"]
    monkeypatch.setattr(supervising, "ray_nodes", lambda: nodes)
    monkeypatch.setattr(supervising, "excluded_nodes", excluded_nodes)
    spreading = keeper._rebalance(actors, configuration(*homes), dict(enumerate(homes, 1)))
    planned, notes = asyncio.run(spreading)
    assert (
        "moves now" if planned.steps else "moves in 30 s" if planned.notes else "stays"
    ) == expected
    assert bool(surveys) == (expected != "stays")  # it would keep idle workers from being ended
    assert all(why in " ".join(notes) for why in excluded.values())


def test_a_host_that_joins_is_looked_at_without_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    keeper: Any = SupervisorLoop.__new__(SupervisorLoop)
    keeper._name, keeper._surveyed_at, keeper._nodes = "prod", boottime(), frozenset("a")
    keeper._hosts = []
    looks = []

    async def look(name: str, settings: ClusterSettings) -> list[HostReport]:
        looks.append(name)
        return []

    monkeypatch.setattr(membership, "inspect_hosts", look)
    for there, looked in ((False, 0), (True, 1), (True, 1)):
        nodes = [{"NodeID": "a", "Alive": True}, {"NodeID": "b", "Alive": there}]
        monkeypatch.setattr(membership, "ray_nodes", lambda nodes=nodes: nodes)
        asyncio.run(keeper._inspect_hosts_if_due(ClusterSettings()))
        assert len(looks) == looked


def test_placement() -> None:
    assert spread_replicas(3, ["a", "b", "c", "d"]) == ["a", "b", "c"]
    assert host_for_replacement(["a", "b"], ["a", "a", "b"], "a") == "a"
    assert host_for_replacement([], ["a"], "a") is None
    assert host_for_addition(["a", "b", "c"], ["a", "b"]) == "c"
    assert host_for_addition([], []) is None
