"""Quorum systems whose voters change."""

from itertools import pairwise
from random import Random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.membership import BadChange
from raycons.consensus.quorum import (
    Flexible,
    Grid,
    Joint,
    Majority,
    QuorumSystem,
    Weighted,
    disjoint,
)
from raycons.consensus.shapes import Majorities, Rows, Shape, Sizes, Weights, shape_of
from raycons.errors import BadArgument

FOUR = range(1, 5)
SYSTEMS: list[QuorumSystem] = [
    Majority(FOUR),
    Flexible(FOUR, prepare=3, accept=2),
    Flexible(FOUR, prepare=1, accept=4),
    Flexible(FOUR, prepare=3, accept=4),  # more than they need to meet
    Grid([[4, 1], [2, 3]]),
    Weighted({1: 3, 2: 1, 3: 1, 4: 2}),
]


def group(system: QuorumSystem) -> Configuration:
    peers = tuple(Peer(id, 0, Role.VOTER) for id in sorted(system.acceptors))
    return Configuration(peers, len(peers) + 1, shape=shape_of(system))


def joined(configuration: Configuration, replaces: int = 0) -> Configuration:
    reserved = membership.reserve(configuration)
    joiner = Peer(reserved.reserved[-1], 7, Role.JOINING, replaces=replaces)
    return membership.add(reserved, joiner)


@pytest.mark.parametrize("system", SYSTEMS, ids=repr)
def test_a_system_is_the_same_once_it_was_written_down(system: QuorumSystem) -> None:
    raw = msgspec.msgpack.encode(group(system))
    assert msgspec.msgpack.decode(raw, type=Configuration).quorums == system


def test_a_system_of_ones_own_cannot_be_written_down() -> None:
    class Own(Majority):
        pass

    with pytest.raises(BadArgument, match="expected Majority, Flexible, Grid or Weighted"):
        shape_of(Own(FOUR))


def test_a_configuration_of_an_earlier_release_decides_by_majorities() -> None:
    whole = msgspec.to_builtins(group(Majority(FOUR)))
    assert msgspec.convert(whole[:6], Configuration) == group(Majority(FOUR))


@pytest.mark.parametrize(
    ("shape", "after"),
    [
        (Majorities(), Majority({1, 3, 4, 5})),
        (Sizes(3, 2), Flexible({1, 3, 4, 5}, prepare=3, accept=2)),
        (Rows(((1, 2), (3, 4))), Grid([[1, 5], [3, 4]])),
        (Weights(((1, 1), (2, 3), (3, 1), (4, 2))), Weighted({1: 1, 5: 3, 3: 1, 4: 2})),
    ],
    ids=str,
)
def test_a_successor_takes_the_place_of_its_voter_in_the_quorums(
    shape: Shape, after: QuorumSystem
) -> None:
    before = msgspec.structs.replace(group(Majority(FOUR)), shape=shape)
    joint = membership.promote(joined(before, replaces=2), 5)
    assert joint.quorums == Joint([after, before.quorums])
    assert membership.leave_joint(joint).quorums == after


def test_a_grid_refuses_to_add_or_remove_voters() -> None:
    grid = group(Grid([[1, 2], [3, 4]]))
    for change in (lambda: membership.remove(grid, 4), lambda: joined(grid)):
        with pytest.raises(BadChange, match="grid 1 2 / 3 4, in which each voter has a fixed"):
            change()
    replacing = joined(grid, replaces=4)
    with pytest.raises(BadChange, match="has a fixed place"):
        joined(replacing, replaces=4)  # only one of them could take it
    learner = Peer(9, 7, Role.LEARNER)
    assert 9 in membership.add(msgspec.structs.replace(grid, reserved=(9,)), learner).ids


@given(st.sampled_from(SYSTEMS), st.randoms(use_true_random=False))
def test_quorums_meet_through_all_changes(system: QuorumSystem, random: Random) -> None:
    """Those of the two phases, in each configuration and in neighbouring ones."""
    configuration = group(system)
    chain = [configuration]
    for _ in range(4):
        someone = random.choice(sorted(configuration.voters))
        try:
            if random.random() < 0.4:
                changed = membership.remove(configuration, someone)
            elif len(configuration.voters) > 4:
                continue
            else:
                joining = joined(configuration, random.choice([0, someone]))
                changed = membership.promote(joining, joining.next_id - 1)
        except BadChange:
            continue
        configuration = membership.leave_joint(changed)
        chain += [changed, configuration]
    for one in chain:
        assert disjoint(one.quorums) is None
    for before, after in pairwise(chain):
        assert disjoint(Both(before.quorums, after.quorums)) is None
        assert disjoint(Both(after.quorums, before.quorums)) is None


class Both:
    """Phase 1 by one system, phase 2 by another."""

    def __init__(self, first: QuorumSystem, second: QuorumSystem) -> None:
        self.acceptors = first.acceptors | second.acceptors
        self.prepares = first.prepares
        self.chooses = second.chooses
