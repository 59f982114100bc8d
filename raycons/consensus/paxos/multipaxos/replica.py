"""A MultiPaxos replica: it passes each event to the part that handles it, and changes roles.

The package's docstring introduces the parts.

The code follows Lamport, "Paxos Made Simple" (2001), and van Renesse and Altinbuken, "Paxos Made
Moderately Complex" (2015). A replica plays all roles unless its `duty` names one; then it leaves
out the others. Only a proxy leader is a class of its own, in `proxy`.

Known limit: if a replica's disk lost slots that it acknowledged to an *earlier* leader, the current
leader cannot see that from the slots alone. A disk restored from an image is detected by the
incarnation that its store reports when it connects.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from raycons.config import RaftSettings
from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.contract import (
    NEVER,
    Effect,
    Entry,
    EntryId,
    ReadContext,
    Refusal,
    WriteNumber,
)
from raycons.consensus.messages import (
    ReadIndex,
    ReadIndexReply,
    Retire,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
)
from raycons.consensus.paxos.multipaxos.acceptor import Acceptor
from raycons.consensus.paxos.multipaxos.ballots import Ballot, ballot_text, owner_of
from raycons.consensus.paxos.multipaxos.campaign import Campaign
from raycons.consensus.paxos.multipaxos.delegation import ProxyRouting
from raycons.consensus.paxos.multipaxos.election import Election
from raycons.consensus.paxos.multipaxos.isolation import Isolation
from raycons.consensus.paxos.multipaxos.leader import Leader
from raycons.consensus.paxos.multipaxos.learner import Learner
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Ask,
    AskReply,
    CatchUp,
    Chosen,
    Heartbeat,
    HeartbeatReply,
    Prepare,
    Promise,
    Refused,
    Settled,
)
from raycons.consensus.paxos.multipaxos.progress import Progress
from raycons.consensus.paxos.multipaxos.state import PaxosState, Start
from raycons.consensus.quorum import Index, ReplicaId

# The handlers of phase 2 and of heartbeats, for which `receive` compares the ballots.
# `_dispatch` has the others.
_FROM_LEADER: dict[type, Callable[[Acceptor, ReplicaId, Any, float], None]] = {
    Accept: Acceptor.receive_accept,
    Heartbeat: Acceptor.receive_heartbeat,
}
_TO_LEADER: dict[type, Callable[[Leader, ReplicaId, Any, float], None]] = {
    Accepted: Leader.receive_accepted,
    Settled: Leader.receive_settled,
    HeartbeatReply: Leader.receive_heartbeat_reply,
}


class MultiPaxosReplica(PaxosState):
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
        self.isolation = Isolation(self)
        self.learner = Learner(self, random)
        self.acceptor = Acceptor(self, self.learner, self.isolation)
        self.election = Election(self, self.acceptor, self.learner, self.isolation)
        self.leadership: Leader | None = None  # only while this replica leads
        # These two are passed on to each `Leader`.
        self.rounds = HeartbeatRounds(settings.thrift_s)
        self.routing = ProxyRouting()
        self.reset_election_timer(now)
        self.check_version(self.configuration)

    # --- transitions ------------------------------------------------------------------------------

    def become_follower(self, leader: ReplicaId, now: float, reason: str) -> None:
        """Follow `leader` (0: unknown) in the promised ballot.

        A leader drops the entries that it has not proposed yet. The others may still be chosen.
        """
        ended, self.leadership = self.leadership, None
        assert (ended is not None) == (self.role == "leader")
        if ended is not None or owner_of(self.term) != self.id:
            self.election.end_campaign()  # so that no late promise resumes it
        if self.role == "follower" and self.leader == leader:
            return
        if ended is not None:
            ended.delegation.flush(now)
            self.reset_election_timer(now)
        self.role, self.leader = "follower", leader
        self.announce(reason)
        self.timer.set_rank(self.campaign_rank())
        self._forget_leader()
        if ended is not None:
            ended.end()

    def become_pre_candidate(self, now: float, reason: str) -> None:
        """Give up on the leader, or suspend the campaign, and ask who would promise."""
        assert self.leadership is None
        self.role, self.leader = "pre-candidate", 0
        self.announce(reason)
        self._forget_leader()
        self.election.request_pre_votes(now)

    def become_candidate(self, now: float, release: bool) -> None:
        """Promise a new ballot of this replica, and ask the acceptors for their promises.

        `release`: the leader requested this campaign, which ends the lease promises to it.
        """
        assert self.leadership is None
        released = self.term if release else 0
        self.promise(self.election.next_ballot())
        self.role, self.leader = "candidate", 0
        self.announce("campaigning, asked by the leader" if release else "campaigning")
        self._forget_leader()
        self.reset_election_timer(now)
        self.election.begin_campaign(self.new_campaign(released, now))

    def resume_campaign(self, now: float) -> None:
        """A promise arrived after the campaign had timed out: continue as if it had not."""
        assert self.leadership is None
        self.role = "candidate"
        self.announce("campaigning, a late vote arrived")
        self.election.end_pre_vote()
        self.reset_election_timer(now)

    def become_leader(self, now: float) -> None:
        """A quorum has promised: hand the results of phase 1 to a new `Leader`."""
        campaign, snapshots = self.election.campaign, self.learner.outgoing
        assert self.role == "candidate"
        assert campaign is not None
        self.role, self.leader = "leader", self.id
        self.announce("elected")
        self._forget_leader()
        self.leadership = leader = Leader(
            self, campaign, self.rounds, self.routing, self.isolation, snapshots, now
        )
        leader.send_heartbeats(now)
        leader.changes.fill_window()  # continues a change that an earlier leader began

    def new_campaign(self, released: Ballot, now: float) -> Campaign:
        """Phase 1 of the promised ballot; an experiment may let it pick other values."""
        return Campaign(self, self.acceptor, self.learner, released, now)

    def _forget_leader(self) -> None:
        """Drop what concerned the previous leader or candidate."""
        self.election.end_pre_vote()
        self.acceptor.forget_leader()
        self.isolation.forget_leader()
        self.learner.reads.fail_all()
        if self.leader:
            self.timer.end_head_start()

    def after_commit(self, entries: Sequence[Entry], eras_changed: bool, now: float) -> None:
        """More slots are chosen: a candidate may have caught up, and a leader may have to go."""
        campaign = self.election.campaign
        if campaign is None:
            return
        if campaign.reported:
            campaign.forget(entries)
        if self.leadership is not None:
            self.leadership.note_chosen(entries, now)
        elif self.role == "candidate":
            campaign.conclude(now)
        if self.leadership is not None:
            self.leadership.changes.take_next_step(eras_changed, now)
        if self.role == "leader" and self.at_commit.term > self.term:
            # All its entries would be void, and acceptors that joined later may not object.
            self.become_follower(0, now, "an entry of a later ballot is chosen")

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        """Compare the ballots of a message of phase 2, and call the message's handler."""
        if self.halted:
            return
        kind = type(message)
        if kind in _TO_LEADER:
            if self.leadership is not None and message.ballot == self.term:
                _TO_LEADER[kind](self.leadership, sender, message, now)
            return
        if kind not in _FROM_LEADER:
            self._dispatch(sender, message, now)
            return
        if message.ballot < self.term:
            self.outbox.reply(owner_of(message.ballot), Refused(message.ballot, self.term))
            return
        if message.ballot > self.term:
            if self.promised_not_to_vote(now):
                # A quorum promised this ballot, but perhaps in an era that is over, while the
                # leader that this replica follows has leases from the acceptors of the next.
                return
            self.promise(message.ballot)
            leader = owner_of(message.ballot)
            self.leader = 0  # the previous leader may lead again, without the requests it had then
            reason = f"replica {leader} leads ballot {ballot_text(message.ballot)}"
            self.become_follower(leader, now, reason)
        _FROM_LEADER[kind](self.acceptor, sender, message, now)

    def _dispatch(self, sender: ReplicaId, message: Any, now: float) -> None:
        match message:
            case Chosen():
                self.learner.receive_chosen(sender, message, now)
            case ReadIndex() if self.leadership is not None:
                self.leadership.receive_read_index(sender, message, now)
            case ReadIndex():
                self.outbox.reply(sender, ReadIndexReply(self.term, message.context, 0))
            case ReadIndexReply():
                self.learner.reads.answer(sender, message)
            case Ask():
                self.election.receive_ask(sender, message, now)
            case AskReply():
                self.election.receive_ask_reply(sender, message, now)
            case Prepare():
                self.acceptor.receive_prepare(sender, message, now)
            case Promise():
                self._receive_promise(sender, message, now)
            case Refused():
                self.election.receive_refused(sender, message, now)
            case TimeoutNow():
                self.election.receive_timeout_now(sender, message, now)
            case CatchUp():
                self._receive_catch_up(sender, message, now)
            case SnapshotChunk():
                self._receive_snapshot_chunk(sender, message, now)
            case SnapshotReply():
                self.learner.outgoing.receive_snapshot_reply(sender, message, now)
            case _:
                assert type(message) is Retire  # this disk has lost acknowledged slots
                self.retire(now, message.reason)

    def _receive_promise(self, sender: ReplicaId, message: Promise, now: float) -> None:
        campaign = self.election.campaign
        if campaign is None or message.ballot != self.term:
            return
        campaign.add_promise(sender, message, now)
        if self.leadership is not None and campaign.reported:
            # A late promise may report slots in eras that were not open to this leader before.
            self.leadership.extend_term_start(max(campaign.reported))

    def _receive_catch_up(self, sender: ReplicaId, message: CatchUp, now: float) -> None:
        if self.leadership is not None and message.first <= self.commit:
            self.leadership.delegation.note_fetched(message.asker or sender, message.first, now)
        self.learner.answer(sender, message, now)

    def _receive_snapshot_chunk(self, sender: ReplicaId, chunk: SnapshotChunk, now: float) -> None:
        if self.learner.stage_chunk(sender, chunk, now) and self.role == "candidate":
            self._campaign().conclude(now)

    def _campaign(self) -> Campaign:
        assert self.election.campaign is not None
        return self.election.campaign

    def durable(self, number: WriteNumber, now: float) -> None:
        proposals = self.note_durable(number, now)
        if self.role == "candidate":
            self._campaign().count_own_promise(now)
        elif proposals and self.leadership is not None:
            self.leadership.count_own(proposals, now)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """The last live connection to `peer` closed: messages in flight may be lost."""
        self.learner.connection_lost(peer)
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
        elif self.role == "candidate" and now >= self._campaign().due:
            self._campaign().prepare_again(now)
        if self.learner.reads.asked:
            self.learner.reads.expire(now)

    def next_deadline(self) -> float:
        """When `tick` should be called next, if nothing else happens before."""
        leader, learner = self.leadership, self.learner
        if self.halted:
            return NEVER
        if learner.answers:
            return 0.0  # the next drain continues them
        if leader is not None:
            return min(leader.next_deadline(), leader.delegation.for_learners.deadline)
        if self.role == "candidate":
            return min(self.timer.deadline, self._campaign().due)
        if learner.reads.asked:
            return min(self.timer.deadline, learner.reads.next_deadline())
        return self.timer.deadline

    def drain(self, now: float) -> list[Effect]:
        learner = self.learner
        if self.commit + 1 in self.chosen:
            self.advance(now)  # after a restart
        if not self.duty.applies:
            self.apply_kept()
        if self.leadership is not None:
            self.leadership.drain(now)
        else:
            if self.acceptor.unacknowledged:
                self.acceptor.send_acknowledgement()
            if learner.reads.unasked:
                learner.reads.ask_leader(now)
        if learner.answers and not self.halted:
            learner.continue_answers(now)
        if learner.outgoing.streams:
            learner.outgoing.end_silent_streams(now)
        self.flush_writes(now)
        if self.duty.logs:
            self.log.trim(self.settings.max_tail_bytes)
        elif self.applied > self.log.base.index:
            self.log.compact(self.applied)  # others keep it, and this disk never had it
        return self.outbox.drain()

    # --- requests; see the contract ---------------------------------------------------------------

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        """Assign a slot to a command."""
        if self.leadership is None:
            self.note_command(now)  # the client tries again, perhaps when this replica leads
            return self.not_leader()
        return self.leadership.propose(data, machine, version, now)

    def read(self, context: ReadContext, now: float) -> None:
        if self.leadership is None:
            self.learner.reads.add(context)
        else:
            self.leadership.reads.add(context, now)

    # --- what the driver may read; see the contract -----------------------------------------------

    @property
    def pending(self) -> bool:
        if self.unwritten or self.outbox.is_pending():
            return True
        return self.leadership is not None and self.leadership.has_unsent()

    @property
    def ballot(self) -> str:
        return ballot_text(self.term)

    @property
    def newest_entry(self) -> EntryId:
        """The last entry with the highest ballot, before any gap. Older ones may follow it."""
        newest, slot = EntryId(self.commit, self.at_commit.term), self.commit + 1
        while (held := self.log.open.get(slot)) is not None:
            if held.entry.term >= newest.term:
                newest = held.entry.id
            slot += 1
        return newest

    @property
    def incoming(self) -> int:
        return self.learner.incoming.id

    @property
    def progress(self) -> Mapping[ReplicaId, Progress]:
        return {} if self.leadership is None else self.leadership.progress

    def last_used_slot(self) -> Index:
        """The last slot that this replica proposed as the leader, or else knows to be chosen."""
        return self.commit if self.leadership is None else self.leadership.last_proposed

    def replicated_time_us(self, now: float) -> int:
        """The group's clock; a replica that does not lead can only guess."""
        if self.leadership is None:
            return self.at_commit.time_us + int((now - self.learned_at) * 1e6)
        return self.leadership.clock.read_us(now)

    def streams_to(self, peer: ReplicaId) -> bool:
        return peer in self.learner.outgoing.streams

    def position_of(self, peer: ReplicaId) -> Index:
        progress = self.progress.get(peer)
        return max(self.learner.fetched.get(peer, 0), 0 if progress is None else progress.known)
