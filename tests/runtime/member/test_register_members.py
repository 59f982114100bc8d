"""Membership changes of a CASPaxos group."""

from typing import Any

import pytest

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.messages import Accept, Bundle, Inform, Inherited, Prepare
from raycons.consensus.shapes import Sizes
from raycons.runtime.member.protocol import (
    NO_LOG,
    AddLearner,
    ChangeMembership,
    LeaderHint,
    MembershipChanged,
    RefusalCode,
    Refused,
    RemoveReplica,
    ReserveId,
    TransferLeadership,
)
from raycons.runtime.state_machines.kv import commands
from tests.runtime.member.register_group import CLIENT, Group, Member


@pytest.mark.slow
def test_all_members_can_be_replaced_one_by_one_and_keep_every_register() -> None:
    group = Group()
    keys = [b"key-%03d" % number for number in range(700)]
    for key in keys:
        group.do(1, commands.Put(key, b"of " + key), session=2**40 + int(key[4:]))
    for old in (1, 2, 3):
        through = max(group.members)
        group.join(through, replaces=old)
        for member in group.members.values():
            configuration = member.engine.configuration
            if member.id != old:
                assert not configuration.joint
        del group.members[old]
    assert sorted(group.members) == [4, 5, 6]
    for key in keys[::50]:
        assert group.get(5, key) == b"of " + key


def test_a_change_needs_the_present_epoch_and_that_none_is_under_way() -> None:
    group = Group()
    stale = group.ask(1, ChangeMembership(1, 0, ReserveId()))
    assert stale.code == RefusalCode.CONFIGURATION_CHANGED
    assert group.manage(1, TransferLeadership(2)).code == RefusalCode.INVALID
    assert group.manage(1, RemoveReplica(8)).code == RefusalCode.NO_SUCH_MEMBER
    assert group.manage(1, RemoveReplica(2)) is None  # under way
    assert group.manage(1, RemoveReplica(3)).code == RefusalCode.CHANGE_IN_PROGRESS
    lone = Group(1)
    assert lone.manage(1, RemoveReplica(1)).code == RefusalCode.LAST_VOTER


def test_only_one_of_two_equal_concurrent_changes_succeeds() -> None:
    """Or two supervisors would make a replica of one id, and each end the other's."""
    group = Group()
    for id in (1, 2):
        group.members[id].engine.handle_client(CLIENT, ChangeMembership(1, 1, ReserveId()), 0.0)
    for id in (1, 2):
        group.members[id].engine.end_of_turn(0.0)
    group.pass_time(2.0)
    told = [group.members[id].told[-1] for id in (1, 2)]
    assert sorted(type(one) is MembershipChanged for one in told) == [False, True]
    [other] = [one for one in told if isinstance(one, Refused)]
    assert other.code == RefusalCode.CONFIGURATION_CHANGED


def test_a_change_goes_on_without_the_member_that_began_it() -> None:
    group = Group()
    reserved = group.manage(1, ReserveId())
    id = reserved.value
    group.members[id] = Member(id, Configuration((), 0))
    based_on = group.members[1].engine.config_manager.epoch
    group.members[1].engine.handle_client(
        CLIENT, ChangeMembership(9, based_on, AddLearner(id, 104, "host")), group.now
    )
    for _ in range(200):  # until the joint configuration is chosen, and no further
        group.members[1].engine.end_of_turn(group.now)
        if group.members[2].engine.configuration.joint:
            break
        _one_step(group)
    group.down = {1}
    group.pass_time(12.0)
    for other in (2, 3, id):
        configuration = group.members[other].engine.configuration
        assert (configuration.joint, configuration.voters) == (False, {1, 2, 3, id})


def _one_step(group: Group) -> None:
    for id, member in list(group.members.items()):
        sent, member.sent = member.sent, []
        for to, message in sent:
            if to in group.members:
                group.members[to].engine.receive(id, message, group.now)
                group.members[to].engine.end_of_turn(group.now)
        number, member.asked_sync = member.asked_sync, 0
        if number:
            member.engine.durable(number, group.now)
            member.engine.end_of_turn(group.now)


def test_a_member_that_was_removed_sends_its_clients_away() -> None:
    group = Group(4)
    assert group.manage(1, RemoveReplica(4)) is None  # not before it is out
    group.pass_time(1.0)
    assert isinstance(group.members[1].told[-1], MembershipChanged)
    removed = group.members[4]
    assert 4 not in removed.engine.configuration.ids
    refused = group.do(4, commands.Put(b"a", b"1"))
    assert (refused.code, refused.leader) == (RefusalCode.NOT_LEADER, 0)
    removed.told.clear()
    removed.engine.client_connected(CLIENT)
    assert removed.told == [LeaderHint(0, 0, (), NO_LOG)]


def test_a_member_that_was_removed_stops_proposing() -> None:
    """The others no longer ask it before they erase a register."""
    group = Group(4)
    proposals: list[Prepare | Accept] = []

    def loses_its_proposals(sender: int, to: int, message: Any) -> bool:
        if lost := sender == 4 and isinstance(message, Prepare | Accept):
            proposals.append(message)
        return lost

    group.loses = loses_its_proposals
    assert group.do(4, commands.Put(b"a", b"1")) is None
    group.manage(1, RemoveReplica(4))
    group.pass_time(1.0)
    removed = group.members[4].engine
    assert 4 not in removed.configuration.ids
    assert proposals
    assert max(one.epoch for one in proposals) < removed.config_manager.epoch


def test_a_returning_member_learns_the_configuration_from_any_peer() -> None:
    group = Group()
    group.down = {3}
    group.manage(1, ReserveId())
    group.down = set()
    assert group.members[3].engine.config_manager.epoch == 1
    assert group.do(3, commands.Put(b"a", b"1"))  # refused by the others, told, and begun anew
    assert group.members[3].engine.config_manager.epoch == 2
    assert group.get(1, b"a") == b"1"


def test_an_older_configuration_is_not_taken_for_news() -> None:
    group = Group()
    group.manage(1, ReserveId())
    member = group.members[2]
    member.engine.receive(1, Bundle((Inform(1, group.founders, 0),)), 0.0)
    member.engine.end_of_turn(0.0)
    assert member.engine.config_manager.epoch == 2


# --- what was proposed before a change ------------------------------------------------------------


def test_what_was_not_chosen_before_a_change_replaces_nothing_that_was_chosen_after_it() -> None:
    """An acceptor that slept through a change returns with a value under a high ballot.

    Two voters are a quorum of phase 1: 2 and 4 completed it, and 1 and 3 know nothing of it.
    """
    group = Group(4, Sizes(prepare=2, accept=3))
    group.loses = lambda sender, to, _: (sender in (2, 4)) != (to in (2, 4))
    assert group.do(2, commands.Put(b"a", b"never chosen"), session=2**41) is None
    group.pass_time(2.0)  # it is proposed again and again, each time under a higher ballot
    group.loses = lambda *_: False
    group.members[2].open(group.now)  # it restarts, and proposes nothing any more
    group.down = {2}
    group.join(1, replaces=4)
    del group.members[4]
    assert group.do(1, commands.Put(b"a", b"chosen"))
    group.down = {1}
    assert group.members[2].engine.config_manager.epoch == 1
    assert group.get(2, b"a") == b"chosen"
    assert group.get(5, b"a") == b"chosen"


def test_a_value_that_a_read_finds_on_a_quorum_since_a_voter_left_stays() -> None:
    """Two of four voters accept it, too few; once the fourth has left, they are two of three."""
    group = Group(4)
    group.do(1, commands.Put(b"a", b"old"))
    held: list[tuple[int, Inherited]] = []

    def keep_the_change_from_ending(sender: int, _: int, message: Any) -> bool:
        if isinstance(message, Inherited):
            held.append((sender, message))
        return isinstance(message, Inherited)

    group.loses = keep_the_change_from_ending
    group.manage(1, RemoveReplica(4))
    group.pass_time(0.5)
    assert len(held) == 2
    group.loses = lambda sender, to, message: sender == 2 and to != 1 and type(message) is Accept
    assert group.do(2, commands.Put(b"a", b"new"), number=2) is None
    group.loses = lambda sender, _, message: sender == 2 and isinstance(message, Prepare | Accept)
    for sender, inherited in held:
        group.members[1].engine.receive(sender, Bundle((inherited,)), group.now)
    group.members[1].engine.end_of_turn(group.now)
    group.settle()
    assert group.members[3].engine.configuration.voters == {1, 2, 3}
    assert group.get(1, b"a") == b"new"
    assert group.members[1].engine.proposer.quick_reads == 1
    group.loses = lambda *_: False
    group.down = {1}
    assert group.get(3, b"a") == b"new"
