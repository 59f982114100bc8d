"""What a Raft replica may conclude from the messages that confirm reads."""

from raycons.consensus.contract import HardState, ReadFailed, ReadReady, Send
from raycons.consensus.messages import ReadIndex, ReadIndexReply
from raycons.consensus.raft.messages import Appended, Heartbeat, HeartbeatReply, VoteReply
from raycons.consensus.raft.replica import RaftReplica

from .test_durability import entry, follower, sends
from .test_votes import campaign


def elect(replica: RaftReplica) -> RaftReplica:
    """Make the replica the leader of the next term, and commit its first entry."""
    campaign(replica)
    replica.receive(1, VoteReply(replica.term, True), 0.0)
    replica.drain(0.0)
    for peer in (1, 3):
        replica.receive(peer, Appended(replica.term, replica.log.last_index), 0.0)
    assert replica.commit == replica.term_start
    return replica


def test_a_read_index_commits_no_entry_of_another_term() -> None:
    """The leader of term 2 has committed another entry at index 2."""
    replica = follower([entry(1, 1), entry(2, 1)], HardState(2))
    replica.receive(1, ReadIndexReply(2, 7, 2), 0.0)
    assert replica.commit == 0


def test_a_follower_names_no_index_to_read_at() -> None:
    replica = follower()
    replica.receive(3, ReadIndex(1, 7), 0.0)
    assert replica.drain(0.0) == [Send(3, ReadIndexReply(1, 7, 0))]


def test_a_leader_that_steps_down_names_no_index_to_read_at() -> None:
    replica = elect(follower())
    replica.receive(3, ReadIndex(2, 7), 0.0)
    replica.become_follower(0, 0.0, "stepped down")
    assert sends(replica.drain(0.0), ReadIndexReply) == [Send(3, ReadIndexReply(2, 7, 0))]


def test_a_round_confirms_no_read_of_an_earlier_term() -> None:
    replica = elect(follower())
    replica.read(7, 0.0)
    replica.drain(0.0)
    replica.become_follower(0, 0.0, "stepped down")
    elect(replica).leadership.send_heartbeats(0.0)
    replica.receive(1, HeartbeatReply(3, replica.rounds.newest, 0.0, 2), 0.0)
    assert not any(isinstance(effect, ReadReady) for effect in replica.drain(0.0))


def test_the_answer_to_a_heartbeat_of_an_earlier_term_confirms_no_round() -> None:
    """By the time that it arrives, its receiver may lead term 3."""
    replica = follower(hard_state=HardState(3))
    replica.receive(1, Heartbeat(2, (0, 0), 7, 1), 0.0)
    assert replica.drain(0.0) == [Send(1, HeartbeatReply(3, round=0, promise_s=0.0, last=0))]


def test_a_late_promise_counts_from_when_its_own_round_was_sent() -> None:
    replica = elect(follower())
    for now in (1.0, 2.0, 3.0):
        replica.leadership.send_heartbeats(now)
    replica.receive(1, HeartbeatReply(2, round=1, promise_s=1.0, last=1), 3.0)
    assert 1.0 < replica.progress[1].promised_until < 2.0


def test_a_read_fails_if_the_leader_names_no_index() -> None:
    replica = follower()
    replica.receive(1, Heartbeat(1, (0, 0), 1, 1), 0.0)
    replica.read(7, 0.0)
    (question,) = sends(replica.drain(0.0), ReadIndex)
    replica.receive(1, ReadIndexReply(1, question.message.context, 0), 0.0)
    assert replica.drain(0.0) == [ReadFailed(7, "replica 1 does not lead")]
