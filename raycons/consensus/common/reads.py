"""Linearizable reads, as far as Raft and MultiPaxos share them.

A leader gathers reads until a heartbeat round confirms that it still leads. A follower asks its
leader for the index to read at, and serves the read itself. Each protocol decides in its own
`reads.py` when a round is confirmed, and when a lease holds.

A read needs a round that was sent after it arrived. Waiting for the end of the previous round would
cost a second round trip, so rounds overlap if they take long.
"""

from __future__ import annotations

from collections import deque
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from raycons.consensus.common.rounds import MAX_ROUNDS
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.contract import NEVER, ReadContext, ReadFailed, ReadReady
from raycons.consensus.messages import ReadIndex, ReadIndexReply
from raycons.consensus.quorum import Index, ReplicaId

if TYPE_CHECKING:
    from raycons.consensus.common.leader import LeaderState

MIN_ROUND_GAP_S = 0.002  # rounds that end sooner than this do not overlap, and gather more reads
ROUNDS_PER_TRIP = 16  # under constant load; a read waits for at most one such part of a round trip


class Remote(NamedTuple):
    """A read of a follower, which asked the leader for an index."""

    follower: ReplicaId
    context: int


class Round(NamedTuple):
    """Reads that wait for a quorum to confirm a heartbeat round."""

    number: int
    read_at: Index
    reads: list[ReadContext | Remote]
    sent_at: float


class Asked(NamedTuple):
    """Reads of a follower that wait for the leader's answer."""

    reads: list[ReadContext]
    deadline: float


class LeaderReads:
    """The reads that wait for a leader to confirm that it still leads."""

    def __init__(self, leader: LeaderState) -> None:
        self.leader = leader
        self.waiting: list[ReadContext | Remote] = []  # for the next round
        self.in_flight: deque[Round] = deque()
        self.due = NEVER  # when the waiting reads get a round, unless all others end

    def add(self, read: ReadContext | Remote, now: float) -> None:
        """Answer a read by the lease, or let it wait for a round."""
        if self.lease_holds(now):
            self._answer([read], self.read_index())
        else:
            self.waiting.append(read)

    def begin_round(self, now: float) -> None:
        """Start one round for all waiting reads, unless the previous one has only just started."""
        self.due = NEVER
        in_flight, rounds = self.in_flight, self.leader.rounds
        if not self.knows_past() or len(in_flight) >= MAX_ROUNDS:
            return
        if in_flight:
            # Under constant load, the rounds in flight span one round trip.
            span_s = in_flight[-1].sent_at - in_flight[0].sent_at
            due = in_flight[-1].sent_at + max(MIN_ROUND_GAP_S, span_s / ROUNDS_PER_TRIP)
            if now < due:
                self.due = due
                return
            # The end of an earlier round would cancel this one's fallback to all followers.
            rounds.recipients.include_all()
        reads, self.waiting = self.waiting, []
        in_flight.append(Round(rounds.newest + 1, self.read_index(), reads, now))
        self.leader.send_heartbeats(now, rounds.recipients.skipped(rounds.newest + 1, now))
        self.finish_rounds()  # a lone voter needs no answers

    def ask_all_followers(self, now: float) -> None:
        """The followers that were asked may never answer, so ask the others too."""
        self.leader.rounds.recipients.fall_back()
        if self.in_flight:
            self.leader.send_heartbeats(now)

    def fail_all(self) -> None:
        """The leadership has ended."""
        state = self.leader.state
        for read in [*(read for round in self.in_flight for read in round.reads), *self.waiting]:
            if isinstance(read, Remote):
                state.outbox.reply(read.follower, ReadIndexReply(state.term, read.context, 0))
            else:
                state.outbox.emit(ReadFailed(read, "leadership was lost"))

    def _answer(self, reads: list[ReadContext | Remote], index: Index) -> None:
        state = self.leader.state
        for read in reads:
            if isinstance(read, Remote):
                self.leader.deferral.include_all()  # the follower needs all entries up to `index`
                state.outbox.reply(read.follower, ReadIndexReply(state.term, read.context, index))
            else:
                state.outbox.emit(ReadReady(read, index))

    # --- provided by each protocol ----------------------------------------------------------------

    def knows_past(self) -> bool:
        """Whether the leader knows every entry that earlier leaders may have committed."""
        raise NotImplementedError

    def read_index(self) -> Index:
        """The index that includes all acknowledged writes, once the leader knows the past."""
        raise NotImplementedError

    def lease_holds(self, now: float) -> bool:
        """Whether the leader may answer a read without a round."""
        raise NotImplementedError

    def finish_rounds(self) -> None:
        """Answer the reads of all rounds that a quorum has confirmed."""
        raise NotImplementedError


class FollowerReads:
    """The reads that wait for the leader to name an index."""

    def __init__(self, state: ReplicaState, random: Random) -> None:
        self._state = state
        self.unasked: list[ReadContext] = []  # the next drain asks the leader about them
        self.asked: dict[int, Asked] = {}
        # Random, so that a late answer to a question from before a restart matches none of ours.
        self._question = random.getrandbits(48)

    def add(self, context: ReadContext) -> None:
        """Start a read, or fail it if there is no leader to ask."""
        state = self._state
        if state.leader and state.role == "follower":
            self.unasked.append(context)
        else:
            state.outbox.emit(ReadFailed(context, "no leader is known"))

    def ask_leader(self, now: float) -> None:
        """Ask the leader for one index for all reads since the last drain."""
        state = self._state
        self._question += 1
        self.asked[self._question] = Asked(self.unasked, now + state.settings.election_timeout_s)
        state.outbox.reply(state.leader, ReadIndex(state.term, self._question))
        self.unasked = []

    def answer(self, sender: ReplicaId, message: ReadIndexReply) -> None:
        """The leader named the index to read at; 0: it no longer leads."""
        asked = self.asked.pop(message.context, None)
        if asked is None:
            return
        if not message.index:
            self._fail(asked.reads, f"replica {sender} does not lead")
            return
        for read in asked.reads:
            self._state.outbox.emit(ReadReady(read, message.index))

    def next_deadline(self) -> float:
        """When the first question expires."""
        return min(asked.deadline for asked in self.asked.values())

    def expire(self, now: float) -> None:
        """Fail the reads whose question or answer was lost; the client decides what to do."""
        for question in [it for it, asked in self.asked.items() if asked.deadline <= now]:
            self._fail(self.asked.pop(question).reads, "the leader did not answer")

    def fail_all(self) -> None:
        """The leader has changed, and the previous one will not answer."""
        reads = self.unasked + [read for asked in self.asked.values() for read in asked.reads]
        self.unasked, self.asked = [], {}
        self._fail(reads, "the leader changed")

    def _fail(self, reads: list[ReadContext], reason: str) -> None:
        for read in reads:
            self._state.outbox.emit(ReadFailed(read, reason))
