"""Rare orders of events: two leaders, an era that one of them has not seen, late messages."""

from functools import partial
from random import Random
from typing import Any

from msgspec.structs import replace

from raycons.config import RaftSettings
from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import (
    Effect,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Proposal,
    ReadReady,
)
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.paxos.multipaxos.ballots import DECIDED
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    Chosen,
    HeartbeatReply,
    Prepare,
    Promise,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.paxos.multipaxos.state import Start
from tests.consensus.paxos.multipaxos.group import SETTINGS, Group, voters

NOW = 50.0


def only_between(*ids: int) -> Any:
    """What to lose so that these hear each other, and nobody else anything."""
    return lambda source, to, message: not {source, to} <= set(ids)


def elect(group: Group, id: int) -> None:
    """As `Group.elect`, by one that must first be told how high others have promised."""
    group[id].tick(max(group.now, group[id].timer.deadline))
    group.run()
    if group[id].role != "leader":
        group.elect(id)


def test_a_leader_that_learns_of_another_choice_does_not_announce_its_own() -> None:
    group = Group(voters(1, 2, 3, 4, 5, 6, 7))
    group.cut_off(3)
    group.elect(1)
    group.lost = only_between(1, 2)
    group.propose(1, b"mine")
    group.run()
    group.lost = only_between(4, 5, 6, 7)
    for id in (4, 5, 6, 7):
        group[id].connection_lost(1, group.now)
    group.elect(4)
    group.propose(4, b"theirs")
    group.run()
    group.lost = lambda source, to, message: type(message) not in (CatchUp, Chosen)
    group[3].learner.catch_up_from(4, group.now)
    group.run()
    assert group.data(3) == [b"theirs"]
    group.lost = only_between(1, 2, 3)
    for _ in range(3):
        if group[1].role == "leader":
            group.beat(1)
    assert group.data(2) in ([], [b"theirs"])


def test_a_late_word_to_campaign_releases_no_promise_to_a_later_leader() -> None:
    group = Group(voters(1, 2, 3, lease_s=2.0))
    group.now += 10
    group.elect(1)
    group.beat(1)
    late: list[Any] = []

    def delayed(source: int, to: int, message: Any) -> bool:
        if isinstance(message, TimeoutNow):
            late.append(message)
        return 3 in (source, to)

    group.lost = delayed
    assert group[1].transfer(3, group.now) is None
    group.run()
    assert late
    while group[1].role == "leader":
        group.now += SETTINGS.election_timeout_s
        group[1].tick(group.now)
    group.run()
    group.now += 10
    group.elect(1)
    group.beat(1)
    assert group[1].leadership.reads.lease_holds(group.now)
    group.cut_off(1)
    group[3].receive(1, late[0], group.now)
    group.run()
    assert group[3].role != "leader" or not group[1].leadership.reads.lease_holds(group.now)


def test_a_change_that_was_made_of_one_replaced_since_is_void() -> None:
    group = Group(voters(1, 2, 3))
    group.elect(1)
    group.cut_off(1)
    for data in (b"a", b"b"):
        group.propose(1, data)
    assert isinstance(group[1].propose_change(membership.reserve, 0, group.now), EntryId)
    group.run()
    for id in (2, 3):
        group[id].connection_lost(1, group.now)
    group.elect(2)
    assert isinstance(group[2].propose_change(membership.reserve, 0, group.now), EntryId)
    group.lost = lambda source, to, message: (
        1 in (source, to) or (isinstance(message, Accept) and message.decided > 0)
    )
    group.run()
    assert group[2].configuration.reserved == (4,)
    group.cut_off(2)
    group[3].connection_lost(2, group.now)
    group[1].become_follower(0, group.now, "deposed")
    group.elect(3)
    for _ in range(3):
        group.beat(3)
    assert group[3].commit >= 3
    assert group[3].configuration_index == group[1].configuration_index == 1


def test_a_queued_change_does_not_undo_the_change_of_a_later_leader() -> None:
    """Leader 1 learns of that change from a late promise; its own is over a window later."""
    group = Group(voters(1, 2, 3, 4, 5, 6, 7, window=2))
    group.cut_off(3)
    group.elect(1)
    group.lost = lambda source, to, message: 3 in (source, to) or to == 1
    for _ in range(5):
        group.propose(1, b"x")
    assert isinstance(group[1].propose_change(membership.reserve, 0, group.now), EntryId)
    group.run()
    group.lost = only_between(2, 4, 5, 6, 7)
    for id in (2, 4, 5, 6, 7):
        group[id].connection_lost(1, group.now)
    group.elect(2)
    group[2].propose_change(partial(membership.remove, id=7), 0, group.now)
    group.cut_off(1, 3)
    for _ in range(3):
        group.beat(2)
    group.lost = lambda source, to, message: type(message) not in (CatchUp, Chosen)
    group[3].learner.catch_up_from(2, group.now)
    group.run()
    assert group[3].configuration.voters == {1, 2, 3, 4, 5, 6}
    group.lost = only_between(1, 3)
    for _ in range(8):
        group.beat(1)
    group.heal()
    group.now += 5
    for id in (1, 2):
        group.restart(id)
    elect(group, 3)
    for _ in range(5):
        group.beat(3)
    assert group[3].configuration.voters == {1, 2, 3, 4, 5, 6}


def replacing(lease_s: float = 0.0) -> Group:
    """Replica 4 has taken the place of 2, which 1 and 2 do not know; 3 leads, and 4 follows."""
    old = voters(1, 2, 3, window=2, lease_s=lease_s)
    joiner = Peer(4, 0, Role.JOINING, replaces=2)
    peers = (*old.peers, joiner)
    group = Group(Configuration(peers, 5, window=2, lease_s=lease_s))
    group.now += 10
    group.cut_off(1)
    group[3].tick(max(group.now, group[3].timer.deadline))
    while not (group[3].leadership and group[3].leadership.changes.slot):
        for node in group.nodes.values():
            group.drain(node)
        source, to, message = group.messages.popleft()
        if 1 not in (source, to):
            group[to].receive(source, message, group.now)
    group.propose(3, b"old")  # leaves with the change: 2 is not told that that is chosen
    group.lost = lambda source, to, message: (
        1 in (source, to) or (to == 2 and getattr(message, "decided", 0) > 0)
    )
    group.run()
    group.lost = only_between(3, 4)
    for _ in range(30):
        group.beat(3)
    group.propose(3, b"new")
    group.run()
    assert group.data(3) == [b"old", b"new"]
    assert group[3].configuration.voters == {1, 3, 4}
    assert group[2].commit == 0
    return group


def test_reads_wait_until_the_values_chosen_in_an_era_are_known() -> None:
    group = replacing()
    group.lost = lambda source, to, message: (
        3 in (source, to) or (to == 4 and isinstance(message, Prepare))
    )
    elect(group, 1)
    group[1].read(7, group.now)
    group.run()
    assert group.nodes[1].ready.get(7, group[3].commit) >= group[3].commit
    group.lost = lambda source, to, message: 3 in (source, to)
    for _ in range(4):
        group.beat(1)
    assert group.nodes[1].ready[7] >= group[3].commit
    assert group.data(1) == [b"old", b"new"]


def test_a_promise_binds_against_a_leader_of_an_era_that_is_over() -> None:
    group = replacing(lease_s=2.0)
    group.cut_off(3)
    elect(group, 1)
    for _ in range(4):
        group.beat(1)
    assert group[3].leadership.reads.lease_holds(group.now)
    assert group[4].leader == 3
    group.now += 2
    group.beat(1)
    assert group[4].leader == 1


def leader(configuration: Configuration, settings: RaftSettings = SETTINGS) -> MultiPaxosReplica:
    """Replica 1, promised by itself and 2, with nothing accepted anywhere."""
    slots = Slots(None, EntryId(0, 0), 0)  # type: ignore[arg-type]
    start = Start(HardState(), slots, [(0, configuration)], 0)
    one = MultiPaxosReplica(1, start, settings, Random(1), NOW)
    one.become_candidate(NOW, release=False)
    settle(one)
    one.receive(2, Promise(one.term, 1, (), 0, 0, 0), NOW)
    assert one.role == "leader"
    settle(one)
    return one


def settle(one: MultiPaxosReplica) -> list[Effect]:
    """What it gives out; its disk is done with it at once."""
    effects = one.drain(NOW)
    one.durable(one.outbox.write_number, NOW)
    return effects


def test_a_read_is_confirmed_by_the_acceptors_at_its_beginning() -> None:
    joiner = Peer(4, 0, Role.JOINING, replaces=2)
    one = leader(Configuration((*voters(1, 2, 3).peers, joiner), 5, window=1))
    one.propose_change(partial(membership.promote, id=4), 0, NOW)
    settle(one)
    one.read(7, NOW)
    settle(one)
    asked = one.rounds.newest
    # 2 accepted this before it promised 3, by whom it may have been chosen, and more, long ago.
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    one.receive(4, Promise(one.term, 2, (), 0, 0, 0), NOW)
    one.receive(4, HeartbeatReply(one.term, asked, 0.0, 0, 0), NOW)
    assert not [effect for effect in settle(one) if isinstance(effect, ReadReady)]
    one.receive(4, HeartbeatReply(one.term, one.rounds.newest, 0.0, 1, 1), NOW)
    assert [effect for effect in settle(one) if isinstance(effect, ReadReady)] == [ReadReady(7, 1)]


def test_the_leader_commits_what_a_follower_reports_as_chosen() -> None:
    one = leader(voters(1, 2, 3), replace(SETTINGS, max_append_bytes=1, max_inflight_messages=1))
    for data in (b"a", b"b", b"c"):
        one.propose(data, 0, 1, NOW)
    settle(one)
    # A learner told it, for which no promise was asked: it will be sent none of this any more.
    one.receive(2, HeartbeatReply(one.term, one.rounds.newest, 0.0, 3, 3), NOW)
    assert one.commit == 3


def test_a_command_displaced_by_an_earlier_proposal_stops_waiting() -> None:
    one = leader(voters(1, 2, 3, window=1))
    for _ in range(3):
        one.propose(b"x" * 100, 0, 1, NOW)
    settle(one)
    earlier = Entry(3, 1, EntryKind.COMMAND, 0, 1, 0, b"y")
    one.receive(3, Promise(one.term, 1, (Proposal(1, earlier),), 0, 0, 0), NOW)
    for slot in (1, 2, 3):
        one.receive(2, Accepted(one.term, ((slot, slot),), 0), NOW)
        settle(one)
    assert one.log.slice(3, 3, 1)[0] == earlier
    assert one.uncommitted_bytes == 0


def test_a_lagging_replica_does_not_keep_the_entries_it_caught_up_in_memory() -> None:
    slots = Slots(None, EntryId(0, 0), 0)  # type: ignore[arg-type]
    start = Start(HardState(), slots, [(0, voters(1, 2, 3))], 0)
    one = MultiPaxosReplica(1, start, SETTINGS, Random(1), NOW)
    one.become_candidate(NOW, release=False)
    settle(one)
    chosen = [Entry(slot, 1, EntryKind.COMMAND, 0, 1, 0, b"x") for slot in range(1, 9)]
    held = tuple(Proposal(DECIDED, entry) for entry in chosen)
    one.receive(2, Promise(one.term, 1, held, 0, 8, 0), NOW)
    assert (one.role, one.commit) == ("leader", 8)
    assert one.election.campaign.reported == {}


def test_a_follower_reads_in_a_group_that_was_never_written_to() -> None:
    group = Group(voters(1, 2, 3))
    group.elect(1)
    group[3].read(8, group.now)
    group.run()
    group.beat(1)
    assert group.nodes[3].ready == {8: 1}
