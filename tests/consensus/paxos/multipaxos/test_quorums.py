"""MultiPaxos with quorums of different sizes in the two phases."""

from functools import partial

import msgspec

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import EntryId
from raycons.consensus.shapes import Sizes
from tests.consensus.paxos.multipaxos.group import Group, voters


def flexible(*ids: int, prepare: int, accept: int, lease_s: float = 0.0) -> Configuration:
    shape = Sizes(prepare, accept)
    return msgspec.structs.replace(voters(*ids, window=4, lease_s=lease_s), shape=shape)


def test_two_of_four_choose_and_three_elect() -> None:
    group = Group(flexible(1, 2, 3, 4, prepare=3, accept=2))
    group.elect(1)
    group.cut_off(3, 4)
    group.propose(1, b"by two")
    group.run()
    assert group.data(1) == [b"by two"]
    group[1].read(7, group.now)
    group.run()
    assert group.nodes[1].ready[7] == group[1].commit  # nobody leads whom these two do not know of

    group.cut_off(1, 4)
    group[2].tick(group.now + 10)
    group.run()
    assert group[2].role != "leader"
    group.cut_off(1)
    group.now += 10
    group.elect(3)  # which has never heard of it
    assert group.data(3) == [b"by two"]


def test_a_read_needs_answers_that_intersect_every_prepare_quorum() -> None:
    group = Group(flexible(1, 2, 3, prepare=1, accept=3))
    group.elect(1)
    group.cut_off(3)
    group[1].read(7, group.now)
    group.run()
    assert 7 not in group.nodes[1].ready  # 3 may have elected itself
    group.heal()
    group.beat(1)
    assert 7 in group.nodes[1].ready


def test_sizes_follow_the_voters() -> None:
    group = Group(flexible(1, 2, 3, 4, prepare=3, accept=2))
    group.elect(1)
    change = partial(membership.remove, id=4)
    told = group[1].propose_change(change, group[1].configuration_index, group.now)
    assert isinstance(told, EntryId)
    for _ in range(4):
        group.beat(1)
    assert group[1].leadership.settled()
    assert group[1].configuration.shape == Sizes(prepare=2, accept=2)


def test_a_replica_without_an_accept_quorum_does_not_campaign() -> None:
    group = Group(flexible(1, 2, 3, prepare=1, accept=3))
    group.elect(1)
    ballot = group[3].term
    group.cut_off(3)
    group[3].tick(group.now + 10)
    group.run()
    assert (group[3].role, group[3].term) == ("pre-candidate", ballot)
