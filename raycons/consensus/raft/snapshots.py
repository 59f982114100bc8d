"""Snapshots: the state in pieces, for a follower whose missing entries are compacted away.

The follower acknowledges each piece by requesting the next one, and the driver sends a window of
pieces ahead. All pieces belong to one consistent view; the follower rejects a piece of another
view, or one out of order. After a lost connection the stream continues where it stopped. Raft
paper, section 7.
"""

from typing import NamedTuple

from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.contract import EntryId, Send, StageChunk, StreamSnapshot
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.raft.messages import Appended
from raycons.consensus.raft.progress import Progress
from raycons.consensus.raft.state import RaftState

RESEND_BEATS = 4  # heartbeat intervals without a request, after which a piece counts as lost


class Piece(NamedTuple):
    """The piece that the leader last sent to a follower."""

    snapshot: int  # the id of the stream; 0: the driver has not assigned it yet
    sequence: int
    sent_at: float


class SnapshotSender:
    """A leader's streams, one for each follower whose progress is in snapshot mode."""

    def __init__(self, state: RaftState, rounds: HeartbeatRounds) -> None:
        self._state = state
        self._rounds = rounds
        self._sent: dict[ReplicaId, Piece] = {}

    def begin(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """Stream the state to a follower, if it is up."""
        if now - progress.heard_at <= self._state.settings.election_timeout_s:
            progress.become_snapshot()
            self._send(peer, progress, Piece(0, 0, now))

    def send_next(
        self, peer: ReplicaId, progress: Progress, request: SnapshotReply, now: float
    ) -> None:
        sent = self._sent[peer]
        if request.snapshot == sent.snapshot and 0 < request.next <= sent.sequence:
            return  # a repeated request must not start a second stream
        self._send(peer, progress, Piece(request.snapshot, request.next, now), request.window_bytes)

    def send_again(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """If the follower has requested nothing for a while, repeat the last piece."""
        sent = self._sent[peer]
        if now - sent.sent_at > RESEND_BEATS * self._state.settings.heartbeat_interval_s:
            self._send(peer, progress, sent._replace(sent_at=now))

    def _send(
        self, peer: ReplicaId, progress: Progress, piece: Piece, window_bytes: int = 0
    ) -> None:
        self._sent[peer] = piece
        progress.sent_piece(self._rounds.newest)
        self._state.outbox.emit(StreamSnapshot(peer, piece.snapshot, piece.sequence, window_bytes))


class SnapshotReceiver:
    """The snapshot that a follower is staging."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.id = 0  # 0: none
        self._next = 0  # the piece that it needs

    def abandon(self) -> None:
        """Let the driver discard the staged pieces."""
        self.id = 0

    def receive(self, sender: ReplicaId, chunk: SnapshotChunk, now: float) -> bool:
        """Stage a piece. The last one installs the snapshot atomically; return whether it did."""
        state = self._state
        state.check_version(chunk.meta.configuration)
        if state.halted:
            return False  # this release may not be able to read the state
        last = EntryId(*chunk.meta.last)
        if last.index > state.commit and state.log.holds(last):
            # This replica has these entries, and may have acknowledged later ones: keep the log.
            state.commit_to(last.index)
        if last.index <= state.commit:
            self._finish(sender, chunk)
            return False
        if chunk.snapshot != self.id:
            if chunk.sequence:
                state.outbox.reply(sender, SnapshotReply(state.term, chunk.snapshot, 0, False))
                return False
            self.id, self._next = chunk.snapshot, 0
        if chunk.sequence == self._next:
            if not state.admit_chunk(chunk, now):
                self.abandon()
                return False
            state.outbox.emit(StageChunk(chunk.snapshot, chunk.sequence, chunk.data))
            self._next += 1
            if chunk.final:
                state.install(chunk.snapshot, chunk.meta, now)
                self._finish(sender, chunk)
                return True
        window_bytes = state.settings.max_inflight_bytes
        request = SnapshotReply(state.term, self.id, self._next, False, window_bytes)
        state.outbox.reply(sender, request)
        return False

    def _finish(self, sender: ReplicaId, chunk: SnapshotChunk) -> None:
        """Report that this replica has the snapshot's state, again if the first report was lost.

        The Appended goes first, so that the leader knows the follower's index before it probes.
        """
        state = self._state
        self.id = 0
        after = state.after_everything()
        reply = SnapshotReply(state.term, chunk.snapshot, chunk.sequence + 1, True)
        state.outbox.emit(Send(sender, Appended(state.term, state.commit), after))
        state.outbox.emit(Send(sender, reply, after))
