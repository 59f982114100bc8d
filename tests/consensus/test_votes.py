"""Which votes a Raft replica grants, and which it counts when they arrive late."""

from random import Random

import pytest

from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import EntryId, HardState, Persist, Send
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.raft.log import Log
from raycons.consensus.raft.messages import Append, PreVoteReply, RequestVote, VoteReply
from raycons.consensus.raft.replica import RaftReplica
from raycons.consensus.raft.state import Start

from .test_durability import NoReader, entry, follower, sends


def campaign(replica: RaftReplica) -> None:
    """Begin the next term, with the replica's own vote on disk."""
    replica.become_candidate(0.0, release=False)
    replica.drain(0.0)
    replica.durable(replica.outbox.write_number, 0.0)


def candidate() -> RaftReplica:
    """Replica 1 of five in term 2. It has its own vote and that of 2, and needs one more."""
    five = Configuration(tuple(Peer(id, id, Role.VOTER) for id in range(1, 6)), next_id=6)
    start = Start(HardState(1), Log(NoReader(), EntryId(0, 0)), [(0, five)], 0)
    replica = RaftReplica(1, start, RaftSettings(), Random(1), 0.0)
    campaign(replica)
    replica.receive(2, VoteReply(2, True), 0.0)
    return replica


def time_out(replica: RaftReplica) -> None:
    replica.become_pre_candidate(0.0, "timed out")


# --- granting -------------------------------------------------------------------------------------


def test_a_request_of_an_earlier_term_gets_no_vote() -> None:
    replica = follower(hard_state=HardState(3))
    replica.receive(1, RequestVote(2, (0, 0), False), 0.0)
    assert replica.drain(0.0) == [Send(1, VoteReply(3, False))]


def test_a_vote_waits_for_the_disk_even_if_its_term_is_already_there() -> None:
    replica = follower(hard_state=HardState(3))
    replica.receive(1, RequestVote(3, (0, 0), False), 0.0)
    effects = replica.drain(0.0)
    (write,) = [effect for effect in effects if isinstance(effect, Persist)]
    (vote,) = sends(effects, VoteReply)
    assert (write.hard_state, vote.after) == (HardState(3, 1), write.number)


def test_a_retired_replica_neither_votes_nor_campaigns() -> None:
    replica = follower()
    replica.retire(0.0, "its disk lost entries")
    replica.drain(0.0)
    replica.receive(1, RequestVote(2, (0, 0), False), 0.0)
    replica.tick(10.0)
    assert replica.drain(10.0) == []


# --- counting -------------------------------------------------------------------------------------


def test_a_candidate_counts_no_vote_of_an_earlier_term() -> None:
    replica = candidate()
    replica.receive(3, VoteReply(1, True), 0.0)
    assert replica.role == "candidate"


def test_a_refusal_of_a_later_term_ends_the_campaign() -> None:
    replica = candidate()
    replica.receive(3, VoteReply(3, False), 0.0)
    assert (replica.role, replica.term, replica.leader) == ("follower", 3, 0)


def test_a_late_vote_resumes_the_campaign_with_its_earlier_votes() -> None:
    replica = candidate()
    time_out(replica)
    time_out(replica)
    replica.receive(3, VoteReply(2, True), 0.0)
    assert (replica.role, replica.term) == ("leader", 2)


def test_a_resumed_campaign_counts_no_pre_votes() -> None:
    replica = candidate()
    campaign(replica)
    time_out(replica)
    replica.receive(2, PreVoteReply(3, 4, True), 0.0)
    replica.receive(3, VoteReply(3, True), 0.0)
    assert replica.election.campaign is not None
    assert (replica.role, replica.election.campaign.granted) == ("candidate", {1, 3})


@pytest.mark.parametrize("reply", [VoteReply(1, True), VoteReply(2, False)])
def test_only_a_vote_of_its_term_resumes_a_campaign(reply: VoteReply) -> None:
    replica = candidate()
    time_out(replica)
    replica.receive(3, reply, 0.0)
    assert replica.role == "pre-candidate"


@pytest.mark.parametrize("term", [2, 3])
def test_a_campaign_never_resumes_in_a_later_term(term: int) -> None:
    """Its votes are from term 2, and the same voters may elect another replica in term 3."""
    replica = candidate()
    time_out(replica)
    replica.receive(5, RequestVote(3, (0, 0), False), 0.0)
    replica.receive(3, VoteReply(term, True), 0.0)
    assert (replica.role, replica.vote) == ("follower", 5)


def test_a_late_vote_does_not_reelect_a_leader_that_stepped_down() -> None:
    replica = candidate()
    time_out(replica)
    replica.receive(3, VoteReply(2, True), 0.0)
    replica.become_follower(0, 0.0, "stepped down")
    replica.receive(4, VoteReply(2, True), 0.0)
    assert replica.role == "follower"


@pytest.mark.parametrize(("now", "term"), [(0.1, 2), (1.0, 1)], ids=["busy", "stalled"])
@pytest.mark.parametrize("message", [TimeoutNow(1), PreVoteReply(1, 2, True)], ids=repr)
def test_a_replica_campaigns_unless_its_disk_has_stalled(
    message: object, now: float, term: int
) -> None:
    replica = follower()
    replica.receive(1, Append(1, (0, 0), (entry(1, 1),), 0), 0.0)
    replica.drain(0.0)
    time_out(replica)
    replica.receive(1, message, now)
    assert replica.term == term


def test_a_leader_ignores_a_request_to_campaign() -> None:
    """Only an experiment with an unsafe election rule has a second leader that could send it."""
    replica = candidate()
    replica.receive(3, VoteReply(2, True), 0.0)
    replica.receive(4, TimeoutNow(2), 0.0)
    assert (replica.role, replica.term) == ("leader", 2)
