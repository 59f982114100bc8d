"""The follower: it makes its log match the leader's, and answers heartbeats.

Raft paper, section 5.3. `replica` has already compared the terms, so each message here comes from
the leader of the current term.
"""

from random import Random

from raycons.consensus.common.reads import FollowerReads
from raycons.consensus.configuration import decode_configuration
from raycons.consensus.contract import EntryKind, Send, Term
from raycons.consensus.messages import ReadIndexReply, SnapshotChunk
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.messages import (
    Append,
    Appended,
    AppendRejected,
    Heartbeat,
    HeartbeatReply,
)
from raycons.consensus.raft.snapshots import SnapshotReceiver
from raycons.consensus.raft.state import RaftState


class Follower:
    """A replica's side of replication while another one leads."""

    def __init__(self, state: RaftState, random: Random) -> None:
        self._state = state
        self.reads = FollowerReads(state, random)
        self.snapshot = SnapshotReceiver(state)
        # The next drain acknowledges this index, unless that term has ended; term 0: none.
        self._matched: Index = 0
        self._matched_in: Term = 0

    def receive_append(self, sender: ReplicaId, message: Append, now: float) -> None:
        """Make this log match the leader's up to the last entry of the message."""
        self._follow(sender, now)
        state, log = self._state, self._state.log
        previous, term = message.previous
        last = previous + len(message.entries)
        if previous < state.commit:
            # An old message. What is committed here matches the log of every future leader.
            self._acknowledge(state.commit)
            if last <= state.commit:
                return
        elif not log.holds(message.previous):
            hint = log.hint((min(previous, log.last_index), term))
            state.outbox.reply(sender, AppendRejected(state.term, previous, hint, log.last_index))
            return
        for entry in message.entries:
            if entry.index <= log.last_index:
                if entry.index <= log.base.index or log.term(entry.index) == entry.term:
                    continue
                state.truncate_log(entry.index)
            state.append_entry(entry)
            if entry.kind == EntryKind.CONFIGURATION:
                state.use_configuration(entry.index, decode_configuration(entry.data))
                state.check_version(state.configuration)
                if state.halted:
                    return  # this release may not be able to read the later entries
        self._acknowledge(last)
        # The leader's commit index refers to the leader's log. This log is only known to match it
        # up to the end of this message.
        if min(message.commit, last) > state.commit:
            state.commit_to(min(message.commit, last))

    def receive_heartbeat(self, sender: ReplicaId, message: Heartbeat, now: float) -> None:
        """Confirm the leader's round; with leases, promise not to vote for a while."""
        self._follow(sender, now, message.pace)
        state = self._state
        state.note_lossy_leader(message.lossy_leader)
        # The leader assumes that this replica has the entry. A disk that was rolled back may have
        # another one at that index, so compare the term.
        if message.commit[0] > state.commit and state.log.holds(message.commit):
            state.commit_to(message.commit[0])
        promise_s, sync_s = state.promise_lease(now), state.outbox.sync_s(now)
        reply = HeartbeatReply(
            state.term,
            message.round,
            promise_s,
            state.log.last_index,
            state.versions.offered,
            sync_s,
        )
        state.outbox.reply(sender, reply)

    def receive_snapshot_chunk(self, sender: ReplicaId, message: SnapshotChunk, now: float) -> None:
        """Stage a piece of the leader's state."""
        self._follow(sender, now)
        if self.snapshot.receive(sender, message, now):
            self._matched_in = 0  # the snapshot has replaced the log, and was acknowledged

    def receive_read_index_reply(
        self, sender: ReplicaId, message: ReadIndexReply, now: float
    ) -> None:
        """The leader named the index to read at: a committed entry of its own term."""
        state = self._state
        if message.index > state.commit and state.log.holds((message.index, message.term)):
            state.commit_to(message.index)
        self.reads.answer(sender, message)

    def drain(self, now: float) -> None:
        """Acknowledge all Appends with one message, and ask about all reads with another."""
        state = self._state
        if self._matched_in:
            if self._matched_in == state.term and state.role == "follower" and state.leader:
                message = Appended(state.term, self._matched)
                state.outbox.emit(Send(state.leader, message, state.after_everything()))
            self._matched_in = 0
        if self.reads.unasked:
            if state.timer.pace > 1:  # the request wakes the leader of an idle group
                deadline = state.timer.deadline
                state.timer.set_pace(1)
                state.reset_election_timer(now)
                state.timer.expire_by(deadline)  # asking is no sign of the leader's life
            self.reads.ask_leader(now)

    def forget_leader(self) -> None:
        """Drop what concerned the previous leader."""
        self._state.timer.set_pace(1)
        self.reads.fail_all()

    def _follow(self, leader: ReplicaId, now: float, pace: int = 1) -> None:
        state = self._state
        state.follow(leader, now)
        state.timer.set_pace(pace)
        state.reset_election_timer(now)

    def _acknowledge(self, matched: Index) -> None:
        """The log matches the leader's up to here, so it needs no snapshot."""
        term = self._state.term
        if matched > self._matched or term != self._matched_in:
            self._matched, self._matched_in = matched, term
        if self.snapshot.id:
            self.snapshot.abandon()
