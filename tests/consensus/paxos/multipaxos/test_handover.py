"""Leadership transfers, and the promotion and removal of members."""

import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.contract import (
    EntryKind,
)
from raycons.consensus.messages import (
    TimeoutNow,
)
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Heartbeat,
    HeartbeatReply,
    Settled,
)

from .group import SETTINGS, voters
from .single import (
    THREE,
    elect,
    propose,
    recipients,
    sends,
    started,
    sync,
)
from .test_apart import ACCEPTORS, founders
from .test_replica import LOW, NOW, entry


def test_a_transfer_waits_until_the_successor_has_every_slot() -> None:
    one = elect(started(), 2)
    propose(one, b"a")
    assert one.transfer(3, NOW) is None
    for id, asked in (2, []), (3, [3]):
        one.receive(id, Accepted(one.term, ((1, 1),), 0), NOW)
        assert recipients(one, TimeoutNow) == asked


def test_a_transfer_between_proposers_waits_only_until_every_slot_is_chosen() -> None:
    one = elect(started(founders(), duty=Duty.PROPOSER), *ACCEPTORS)
    propose(one, b"a", b"b")
    assert one.transfer(2, NOW) is None
    for slot, asked in (1, []), (2, [2]):
        one.receive(3, Settled(one.term, ((slot, slot),)), NOW)
        assert recipients(one, TimeoutNow) == asked


def test_a_transfer_over_lossy_links_does_not_wait_for_the_last_slots() -> None:
    one = started()
    one.receive(2, Heartbeat(LOW, 0, 1, 1, lossy_leader=2), NOW)
    propose(elect(one, 2), b"a")
    assert one.transfer(2, NOW) is None
    assert recipients(one, TimeoutNow) == [2]


@pytest.mark.parametrize(("timeouts", "role"), [(0.9, "candidate"), (1.1, "follower")])
def test_a_successor_campaigns_unless_its_disk_has_stalled(timeouts: float, role: str) -> None:
    one = started()
    one.receive(2, Accept(LOW, (entry(1, LOW),), 0), NOW)
    one.drain(NOW)
    one.receive(2, TimeoutNow(LOW), NOW + timeouts * SETTINGS.election_timeout_s)
    assert one.role == role


def test_a_leader_hands_over_when_a_heartbeat_reply_completes_its_removal() -> None:
    one = elect(started(successor=voters(2, 3), decided=7), 2, 3)
    for slot in (8, 9):
        sync(one)
        for id in (2, 3):
            one.receive(id, HeartbeatReply(one.term, one.rounds.newest, 0.0, slot, slot), NOW)
    assert (one.role, recipients(one, TimeoutNow)) == ("follower", [2])


def test_a_removed_voter_stays_listed_until_the_change_is_in_force() -> None:
    one = started(successor=voters(1, 2), decided=7)
    listed = one.listed
    assert (listed.voters, listed.outgoing) == ({1, 2}, {1, 2, 3})
    one.receive(2, Chosen((entry(8, LOW),), 8), NOW)
    assert one.listed is listed
    one.receive(2, Chosen((entry(9, LOW),), 9), NOW)
    assert one.listed == voters(1, 2)


def test_a_joining_member_is_not_promoted_while_it_is_far_behind() -> None:
    count = SETTINGS.caught_up_entries + 1
    peers = (*THREE.peers, Peer(4, 0, Role.JOINING))
    one = elect(started(Configuration(peers, 5, window=count)), 2)
    propose(one, *[b"x"] * count)
    one.receive(2, Accepted(one.term, ((1, count),), 0), NOW)
    for known, kinds in (0, set()), (1, {EntryKind.CONFIGURATION}):
        one.receive(4, HeartbeatReply(one.term, one.rounds.newest, 0.0, known, known), NOW)
        assert {it.kind for send in sends(one, Accept) for it in send.message.entries} == kinds


@pytest.mark.parametrize(("is_busy", "last"), [(True, 1), (False, 8)])
def test_a_busy_leader_fills_the_window_with_its_next_command(is_busy: bool, last: int) -> None:
    one = elect(started(), 2)
    one.propose_change(lambda _: voters(1, 2), 0, NOW)
    sync(one)
    if is_busy:
        one.note_command(NOW - 0.001)
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    one.drain(NOW)
    assert one.last_used_slot() == last
