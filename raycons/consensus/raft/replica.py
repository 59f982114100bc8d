"""A Raft replica: it passes each event to the part that handles it, and changes roles.

The package's docstring introduces the parts. Section numbers refer to Ongaro and Ousterhout, "In
Search of an Understandable Consensus Algorithm" (extended version), and to Ongaro's dissertation.

Known limit: if a replica's disk lost entries that it acknowledged to an *earlier* leader, the
current leader cannot see that from the log alone. A disk restored from an image is detected by the
incarnation that its store reports when it connects.
"""

from collections.abc import Callable, Collection, Mapping
from random import Random
from typing import Any

from raycons.config import RaftSettings
from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, Effect, EntryId, ReadContext, Refusal, WriteNumber
from raycons.consensus.messages import (
    ReadIndex,
    ReadIndexReply,
    Retire,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.election import Election
from raycons.consensus.raft.follower import Follower
from raycons.consensus.raft.leader import Leader
from raycons.consensus.raft.messages import (
    Append,
    Appended,
    AppendRejected,
    Heartbeat,
    HeartbeatReply,
    PreVote,
    PreVoteReply,
    RequestVote,
    VoteReply,
)
from raycons.consensus.raft.progress import Mode, Progress
from raycons.consensus.raft.state import RaftState, Start

# The handler of each message. Those of elections compare terms themselves.
_ELECTION: dict[type, Callable[[Election, ReplicaId, Any, float], None]] = {
    PreVote: Election.receive_pre_vote,
    PreVoteReply: Election.receive_pre_vote_reply,
    RequestVote: Election.receive_request_vote,
    VoteReply: Election.receive_vote_reply,
}
_FROM_LEADER: dict[type, Callable[[Follower, ReplicaId, Any, float], None]] = {
    Append: Follower.receive_append,
    Heartbeat: Follower.receive_heartbeat,
    SnapshotChunk: Follower.receive_snapshot_chunk,
}
_TO_LEADER: dict[type, Callable[[Leader, ReplicaId, Any, float], None]] = {
    Appended: Leader.receive_appended,
    AppendRejected: Leader.receive_append_rejected,
    HeartbeatReply: Leader.receive_heartbeat_reply,
    SnapshotReply: Leader.receive_snapshot_reply,
    ReadIndex: Leader.receive_read_index,
}


class RaftReplica(RaftState):
    """One replica of one group; implements `consensus.contract.Replica`."""

    def __init__(
        self,
        id: ReplicaId,
        start: Start,
        settings: RaftSettings,
        random: Random,
        now: float,
        version: int = 1,
    ) -> None:
        """`version` is the newest format that this release handles."""
        super().__init__(id, start, settings, random, now, version)
        self.follower = Follower(self, random)
        self.election = Election(self)
        self.leadership: Leader | None = None  # only while this replica leads
        self.rounds = HeartbeatRounds(settings.thrift_s)  # passed on to each `Leader`
        self.reset_election_timer(now)
        self.check_version(self.configuration)

    # --- transitions ------------------------------------------------------------------------------

    def become_follower(self, leader: ReplicaId, now: float, reason: str) -> None:
        if self.role == "follower" and self.leader == leader:
            return
        ended, self.leadership = self.leadership, None
        assert (ended is not None) == (self.role == "leader")
        if ended is not None:
            self.reset_election_timer(now)
            self.outbox.discard_snapshot_pieces()  # they would leave in another leader's term
        self.role, self.leader = "follower", leader
        self.announce(reason)
        self.timer.set_rank(self.campaign_rank())
        self.election.end_campaign()
        self.follower.forget_leader()
        if ended is not None:
            ended.end()

    def become_pre_candidate(self, now: float, reason: str) -> None:
        """Give up on the leader, or on the previous campaign, and ask for pre-votes."""
        assert self.leadership is None
        if self.role == "candidate":
            self.election.suspend_campaign()
        self.role, self.leader = "pre-candidate", 0
        self.announce(reason)
        self.follower.forget_leader()
        self.election.request_pre_votes(now)

    def become_candidate(self, now: float, release: bool) -> None:
        """Vote for this replica in a new term, and ask for the others' votes.

        `release`: the leader requested this election, which ends the lease promises to it.
        """
        assert self.leadership is None
        self.adopt_term(self.term + 1)
        self.vote_for(self.id)
        self.role, self.leader = "candidate", 0
        self.announce("campaigning, asked by the leader" if release else "campaigning")
        self.follower.forget_leader()
        self.reset_election_timer(now)
        self.election.request_votes(release)

    def resume_campaign(self, now: float) -> None:
        """A vote arrived after the campaign had timed out: continue as if it had not."""
        assert not self.leader
        self.role = "candidate"
        self.announce("campaigning, a late vote arrived")
        self.reset_election_timer(now)

    def become_leader(self, now: float) -> None:
        """A quorum has voted for this replica: append a no-op, and start to replicate."""
        campaign = self.election.campaign
        assert self.role == "candidate"
        assert campaign is not None
        self.role, self.leader = "leader", self.id
        self.leadership = Leader(self, self.rounds, campaign.voter_logs, now)
        self.leadership.append_no_op(now)
        self.announce("elected")
        self.election.end_campaign()

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        """Compare the terms (section 5.1), and call the message's handler."""
        if self.halted:
            return
        kind = type(message)
        if kind in _ELECTION:
            if kind is PreVote and self.leadership is not None:
                self.leadership.wake(now)  # so that the sender hears from this leader soon
            _ELECTION[kind](self.election, sender, message, now)
            return
        if message.term > self.term:
            self.adopt_term(message.term)
            leader = sender if kind in _FROM_LEADER else 0
            self.become_follower(leader, now, f"replica {sender} is in term {message.term}")
        elif message.term < self.term:
            if kind in _FROM_LEADER:  # the answer makes the leader of an older term step down
                self.outbox.reply(sender, HeartbeatReply(self.term, 0, 0.0, self.log.last_index))
            return
        if kind in _FROM_LEADER:
            _FROM_LEADER[kind](self.follower, sender, message, now)
        elif self.leadership is not None and kind in _TO_LEADER:
            _TO_LEADER[kind](self.leadership, sender, message, now)
        elif kind is ReadIndex:
            self.outbox.reply(sender, ReadIndexReply(self.term, message.context, 0))  # no leader
        elif kind is ReadIndexReply:
            self.follower.receive_read_index_reply(sender, message, now)
        elif kind is TimeoutNow:
            self.election.receive_timeout_now(sender, message, now)
        elif kind is Retire:  # the leader noticed that this disk lost acknowledged entries
            self.retire(now, message.reason)
        else:
            assert kind in _TO_LEADER, kind  # an answer that arrives after the leadership

    def durable(self, number: WriteNumber, now: float) -> None:
        has_more = self.note_durable(number, now)
        if self.role == "candidate":
            self.election.count_own_vote(now)
        elif has_more and self.leadership is not None:
            self.leadership.advance_commit(now)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """The last live connection to `peer` closed: messages in flight may be lost."""
        if self.leadership is not None:
            self.leadership.connection_lost(peer, now)
        elif peer == self.leader and self.role == "follower":
            self.leader_connection_lost = True
            self.election.leader_connection_dropped(now)

    def tick(self, now: float) -> None:
        if self.leadership is not None:
            self.leadership.tick(now)
        elif now >= self.timer.deadline:
            self.election.timer_due(now)
        if self.follower.reads.asked:
            self.follower.reads.expire(now)

    def next_deadline(self) -> float:
        if self.halted:
            return NEVER
        if self.leadership is not None:
            return self.leadership.next_deadline()
        if self.follower.reads.asked:
            return min(self.timer.deadline, self.follower.reads.next_deadline())
        return self.timer.deadline

    def drain(self, now: float) -> list[Effect]:
        if self.leadership is not None:
            self.leadership.drain(now)
        else:
            self.follower.drain(now)
        if self.flush_writes(now):
            self.log.trim(self.settings.max_tail_bytes, self.log.last_index)
        return self.outbox.drain()

    # --- requests; see the contract ---------------------------------------------------------------

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        if self.leadership is None:
            return self.not_leader()
        return self.leadership.propose(data, machine, version, now)

    def read(self, context: ReadContext, now: float) -> None:
        if self.leadership is None:
            self.follower.reads.add(context)
        else:
            self.leadership.read(context, now)

    # --- what the driver may read; see the contract -----------------------------------------------

    @property
    def pending(self) -> bool:
        """Whether a drain is needed. An acknowledgement also makes room for more Appends."""
        if self.unwritten or self.outbox.is_pending():
            return True
        return self.leadership is not None and self.leadership.has_unsent()

    @property
    def ballot(self) -> str:
        """Raft has none."""
        return ""

    @property
    def listed(self) -> Configuration:
        """The configuration in force; a joint one includes the members that leave."""
        return self.configurations[-1][1]

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        """A leader has yet to notify the members that it removes."""
        return super().needed_peers if self.leadership is None else self.leadership.changes.removed

    @property
    def newest_entry(self) -> EntryId:
        return self.log.last

    @property
    def incoming(self) -> int:
        return self.follower.snapshot.id

    @property
    def progress(self) -> Mapping[ReplicaId, Progress]:
        return {} if self.leadership is None else self.leadership.progress

    def replicated_time_us(self, now: float) -> int:
        """The group's clock; other replicas than the leader know only the time of an entry."""
        if self.leadership is None:
            return self.log.last_time_us()
        return self.leadership.replicated_time_us(now)

    def streams_to(self, peer: ReplicaId) -> bool:
        progress = self.progress.get(peer)
        return progress is not None and progress.mode is Mode.SNAPSHOT

    def position_of(self, peer: ReplicaId) -> Index:
        progress = self.progress.get(peer)
        return 0 if progress is None else progress.match
