"""When a replica asks, campaigns, yields to a rival, or gives up."""

import pytest

from raycons.consensus.paxos.multipaxos.ballots import ballot_of
from raycons.consensus.paxos.multipaxos.messages import (
    Ask,
    AskReply,
    Chosen,
    Heartbeat,
    Prepare,
    Promise,
    Refused,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica

from .group import SETTINGS, voters
from .single import (
    campaign,
    elect,
    recipients,
    sends,
    started,
    sync,
)
from .test_phase_one import EARLIER
from .test_replica import HIGH, LOW, NOW, entry


def ask(one: MultiPaxosReplica) -> tuple[int, float]:
    """Let the election timer expire; return the ballot of the pre-vote, and the time."""
    now = one.timer.deadline
    one.tick(now)
    return sends(one, Ask, now)[0].message.ballot, now


def test_a_replica_that_granted_a_pre_vote_delays_its_own() -> None:
    one = started()
    now = one.next_deadline()
    one.receive(2, Ask(LOW), now)
    one.tick(now)
    assert recipients(one, Ask, now) == []
    assert ask(one)[1] == now + SETTINGS.head_start * SETTINGS.election_timeout_s


def test_the_election_timer_waits_for_the_end_of_a_lease() -> None:
    one = started(voters(1, 2, 3, lease_s=10.0))
    one.receive(2, Heartbeat(LOW, 0, 1, 1), NOW)
    sync(one)
    one.tick(one.next_deadline())
    assert (one.role, one.next_deadline()) == ("follower", NOW + 10.0)


@pytest.mark.parametrize(("rival", "role"), [(1, "pre-candidate"), (3, "candidate")])
def test_a_pre_candidate_yields_only_to_a_lower_id(rival: int, role: str) -> None:
    one = started(id=2)
    ballot, now = ask(one)
    one.receive(rival, Ask(ballot_of(1, rival)), now)
    one.receive(rival, AskReply(ballot, True, 0, 0), now)
    assert one.role == role
    assert one.next_deadline() < now + SETTINGS.election_timeout_s


def test_a_pre_candidate_whose_disk_has_stalled_does_not_campaign() -> None:
    one = started()
    ballot, now = ask(one)
    one.receive(3, Chosen((entry(1, EARLIER),), 1), now)
    one.drain(now)
    one.receive(2, AskReply(ballot, True, 0, 0), now + 1.01 * SETTINGS.election_timeout_s)
    assert (one.role, one.term) == ("pre-candidate", 0)


def test_a_pre_candidate_gives_up_once_a_quorum_has_refused() -> None:
    one = started()
    ballot, now = ask(one)
    for id, role in (2, "pre-candidate"), (3, "follower"):
        one.receive(id, AskReply(ballot, False, 0, 0), now)
        assert one.role == role


def test_a_candidate_gives_up_once_a_quorum_has_refused() -> None:
    one = campaign(started())
    for id, role in (2, "candidate"), (3, "follower"):
        one.receive(id, Refused(one.term, HIGH), NOW)
        assert one.role == role
    assert campaign(one).ballot == "3.1"


def test_a_refusal_of_an_earlier_ballot_does_not_depose_a_leader() -> None:
    one = campaign(started())
    late = Refused(one.term, LOW)
    elect(one, 2).receive(3, late, NOW)
    assert one.role == "leader"


def test_a_leader_refuses_pre_votes() -> None:
    one = elect(started(), 2)
    one.receive(3, Ask(HIGH), NOW)
    assert [send.message.granted for send in sends(one, AskReply)] == [False]


def test_a_prepare_below_the_promised_ballot_is_refused() -> None:
    one = started()
    one.receive(3, Prepare(HIGH, 1, 0), NOW)
    one.receive(2, Prepare(LOW, 1, 0), NOW)
    assert [(it.to, it.message) for it in sends(one, Refused)] == [(2, Refused(LOW, HIGH))]


def test_a_pre_candidate_repeats_its_promise_without_resetting_its_timer() -> None:
    one = started()
    one.receive(3, Prepare(HIGH, 1, 0), NOW)
    sync(one)
    _, now = ask(one)
    deadline = one.next_deadline()
    one.receive(3, Prepare(HIGH, 1, 0), now)
    assert (recipients(one, Promise, now), one.next_deadline()) == ([3], deadline)


def test_a_refused_quick_campaign_is_repeated_soon() -> None:
    """The others may notice the dropped connection a little later."""
    one = started()
    one.receive(2, Heartbeat(LOW, 0, 1, 1), NOW)
    sync(one)
    one.connection_lost(2, NOW)
    ballot, now = ask(one)
    one.receive(3, AskReply(ballot, False, LOW, 0), now)
    assert one.next_deadline() == now + 2 * SETTINGS.reconnect_stagger_s


def test_a_suspended_campaign_does_not_resume_by_catching_up() -> None:
    one = campaign(started())
    _, now = ask(one)
    one.receive(3, Chosen((entry(1, EARLIER),), 1), now)
    assert (one.role, one.commit) == ("pre-candidate", 1)
