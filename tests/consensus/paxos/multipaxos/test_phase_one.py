"""Phase 1: what an acceptor reports, and which promises a candidate counts."""

import pytest
from msgspec import msgpack

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import EntryKind, Proposal
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, ballot_of
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Chosen,
    HeartbeatReply,
    Prepare,
    Promise,
)

from .group import SETTINGS, voters
from .single import FIVE, campaign, elect, promise, propose, sends, started, sync
from .test_apart import ACCEPTORS, founders
from .test_replica import HIGH, LOW, NOW, entry

EARLIER = ballot_of(0, 2)  # below the first ballot of replica 1
REPORTED = Proposal(EARLIER, entry(1, EARLIER, b"reported"))

# --- promising ------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 3])
def test_the_pieces_of_a_promise_leave_out_no_chosen_slot(count: int) -> None:
    one, large = started(), bytes(SETTINGS.max_append_bytes)
    slots = list(range(1, count + 1))
    one.receive(2, Chosen(tuple(entry(slot, LOW, large) for slot in slots), count), NOW)
    for slot, following in zip(slots, [*slots[1:], 0], strict=True):
        one.receive(3, Prepare(HIGH, slot, 0), NOW)
        (piece,) = sends(one, Promise)
        assert [held.entry.index for held in piece.message.accepted] == [slot]
        assert piece.message.next == following


def test_a_retired_replica_neither_promises_nor_campaigns() -> None:
    one = started()
    one.retire(NOW, "its disk lost entries")
    one.drain(NOW)
    one.receive(3, Prepare(HIGH, 1, 0), NOW)
    one.tick(NOW + 10)
    assert one.drain(NOW + 10) == []


# --- counting -------------------------------------------------------------------------------------


def test_a_candidate_counts_its_own_promise_once_that_write_is_durable() -> None:
    one = started(voters(1))
    for _ in range(2):
        one.become_candidate(NOW, release=False)
        one.drain(NOW)
    roles = []
    for number in (1, 2):
        one.durable(number, NOW)
        roles.append(one.role)
    assert roles == ["candidate", "leader"]


def test_a_proposer_that_is_no_acceptor_reports_none_of_its_own_proposals() -> None:
    one = elect(started(founders(), duty=Duty.PROPOSER), *ACCEPTORS)
    propose(one, b"reached no acceptor")
    one.become_follower(0, NOW, "stepped down")
    assert campaign(one).election.campaign.reported == {}


def test_a_promise_of_an_earlier_ballot_does_not_count() -> None:
    one = campaign(started())
    late = Promise(one.term, 1, (), 0, 0, 0)
    campaign(one).receive(2, late, NOW)
    assert one.role == "candidate"


def test_a_new_campaign_keeps_no_promises_of_the_previous_one() -> None:
    one = campaign(started(FIVE))
    promise(one, 2)
    promise(campaign(one), 3)
    assert one.role == "candidate"


def test_a_promise_counts_only_with_its_last_piece() -> None:
    one = campaign(started())
    promise(one, 2, Proposal(DECIDED, entry(1, EARLIER)), next=2)
    assert [send.message.first for send in sends(one, Prepare)] == [2]
    assert one.role == "candidate"


def test_a_late_promise_resumes_the_campaign_with_its_earlier_reports() -> None:
    one = campaign(started(FIVE))
    promise(one, 2, REPORTED)
    one.become_pre_candidate(NOW, "timed out")
    promise(one, 3)
    assert {send.message.entries for send in sends(one, Accept)} == {(REPORTED.entry,)}


def test_a_late_promise_does_not_reelect_a_leader_that_stepped_down() -> None:
    """It could propose a second value for a slot in the same ballot."""
    one = elect(started(), 2)
    one.become_follower(0, NOW, "stepped down")
    one.receive(3, Promise(one.term, 1, (), 0, 0, 0), NOW)
    assert one.role == "follower"


def test_a_leader_whose_proposal_lost_abandons_its_ballot() -> None:
    one = elect(started(), 2)
    propose(one, b"mine")
    promise(one, 3, Proposal(DECIDED, entry(1, HIGH, b"theirs")), next=2)
    one.receive(3, Promise(one.term, 2, (), 0, 1, 0), NOW)
    assert one.role == "follower"


# --- compacted slots ------------------------------------------------------------------------------


def test_a_candidate_leads_only_once_it_knows_all_slots_that_acceptors_compacted() -> None:
    one = campaign(started(FIVE))
    promise(one, 5, base=1)
    promise(one, 4, base=2)
    roles = [one.role]
    for slot in (1, 2):
        one.receive(2, Chosen((entry(slot, EARLIER),), 2), NOW)
        roles.append(one.role)
    assert roles == ["candidate", "candidate", "leader"]


def test_a_leader_steps_down_if_an_acceptor_compacted_slots_that_it_does_not_know() -> None:
    one = elect(started(), 2)
    promise(one, 3, base=1)
    assert one.role == "follower"


# --- eras -----------------------------------------------------------------------------------------


def test_a_candidate_needs_the_old_acceptors_while_their_last_slot_is_open() -> None:
    one = campaign(started(successor=voters(1, 4, 5), decided=7))
    promise(one, 4)
    assert one.role == "candidate"


def test_a_leader_proposes_nothing_in_an_era_that_has_not_promised() -> None:
    one = elect(started(), 2)
    one.leadership.append(EntryKind.CONFIGURATION, msgpack.encode(voters(1, 4, 5)), NOW)
    propose(one, *[b"x"] * 8)
    one.receive(2, Accepted(one.term, ((1, 8),), 0), NOW)
    one.receive(4, HeartbeatReply(one.term, 1, 0.0, 8, 8), NOW)
    sync(one)
    assert not one.leadership.may_propose(9)
    promise(one, 4)
    assert one.leadership.may_propose(9)


def test_an_era_opens_once_its_quorum_has_the_last_slot_of_the_previous_one() -> None:
    one = elect(started(successor=voters(1, 4, 5), decided=8), 4)
    propose(one, b"x")
    one.receive(4, HeartbeatReply(one.term, 1, 0.0, 7, 7), NOW)
    assert not one.leadership.may_propose(9)
    one.receive(4, HeartbeatReply(one.term, 1, 0.0, 8, 8), NOW)
    assert one.leadership.may_propose(9)
