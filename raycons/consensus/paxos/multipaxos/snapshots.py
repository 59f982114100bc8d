"""Snapshots: the state in pieces, for a replica whose missing slots are compacted away everywhere.

Any replica can send one. The receiver acknowledges each piece by requesting the next one, and the
driver sends a window of pieces ahead. All pieces belong to one consistent view; the receiver
rejects a piece of another view, or one out of order. What an acceptor accepted above the snapshot
stays, because it may be chosen.
"""

from msgspec.structs import replace

from raycons.config import RaftSettings
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER, Send, StageChunk, StreamSnapshot
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.paxos.multipaxos.interpreter import without_void
from raycons.consensus.paxos.multipaxos.state import PaxosState
from raycons.consensus.quorum import ReplicaId

PATIENCE = 4  # election timeouts of silence after which a stream ends
MAX_PATIENCE = 15  # the same for a stream that has run for long


def shares_state(state: PaxosState, peer: ReplicaId) -> bool:
    """Whether this replica's state may replace a peer's log.

    With separate roles only replicas have a state. Other members send the slot up to which they
    have discarded their log. An acceptor has discarded only what the replicas keep, so a
    proposer may discard it as well. A proposer may have discarded more than an acceptor may.
    """
    if state.duty == Duty.ALL:
        return True
    listed = state.listed.peer(peer)
    takers = {state.duty, Duty.PROPOSER} if state.duty == Duty.ACCEPTOR else {state.duty}
    return listed is not None and listed.duty in takers


def _patience_s(settings: RaftSettings, elapsed_s: float) -> float:
    """How long the other side may be silent: about as long as starting over would take."""
    timeout_s = settings.election_timeout_s
    return min(PATIENCE * timeout_s + elapsed_s, MAX_PATIENCE * timeout_s)


class Stream:
    """A state that is being sent to another replica."""

    __slots__ = ("began_at", "heard_at", "next", "sent_at", "snapshot")

    def __init__(self, now: float) -> None:
        self.snapshot = 0  # the id of the stream; 0: the driver has not assigned it yet
        self.next = 0
        self.began_at = self.sent_at = self.heard_at = now


class SnapshotSender:
    """The streams to the replicas that have asked this one."""

    def __init__(self, state: PaxosState) -> None:
        self._state = state
        self.streams: dict[ReplicaId, Stream] = {}

    def begin(self, to: ReplicaId, now: float) -> None:
        """Stream the state to a replica that asked, or repeat a piece that may be lost."""
        state = self._state
        if not shares_state(state, to):
            return  # it asks others, too
        stream = self.streams.get(to)
        if stream is None:
            stream = self.streams[to] = Stream(now)
        elif now < stream.sent_at + 2 * state.reply_timeout_s(now):
            return
        stream.sent_at = stream.heard_at = now
        state.outbox.emit(StreamSnapshot(to, stream.snapshot, stream.next))

    def receive_snapshot_reply(self, sender: ReplicaId, message: SnapshotReply, now: float) -> None:
        """The receiver requests its next piece."""
        state = self._state
        stream = self.streams.get(sender)
        if stream is None:
            return
        stream.heard_at = now
        if message.installed:
            del self.streams[sender]
            return
        again = message.snapshot == stream.snapshot and message.next <= stream.next
        if again and message.next and now < stream.sent_at + state.reply_timeout_s(now):
            return  # a repeated request must not start a second stream
        stream.snapshot, stream.next, stream.sent_at = message.snapshot, message.next, now
        state.outbox.emit(
            StreamSnapshot(sender, stream.snapshot, stream.next, message.window_bytes)
        )

    def end_silent_streams(self, now: float) -> None:
        """End the streams to silent receivers, so that the driver closes their views."""
        for peer, stream in list(self.streams.items()):
            elapsed_s = stream.heard_at - stream.began_at
            if now > stream.heard_at + _patience_s(self._state.settings, elapsed_s):
                del self.streams[peer]


class SnapshotReceiver:
    """The snapshot that a replica is staging."""

    def __init__(self, state: PaxosState) -> None:
        self._state = state
        self.id = 0  # 0: none
        self._sender: ReplicaId = 0
        self._next = 0  # the piece that this replica needs
        self._began_at = -NEVER
        self._heard_at = -NEVER  # when the last piece arrived
        self._asked_at = -NEVER

    def patience_s(self) -> float:
        """How long the sender may be silent."""
        return _patience_s(self._state.settings, self._heard_at - self._began_at)

    def check_progress(self, now: float) -> None:
        """If no piece arrived for a while, request it again, and finally give up."""
        if now > self._heard_at + self.patience_s():
            self.id = 0
        elif now > self._asked_at + 2 * self._state.reply_timeout_s(now):
            self._request_next(now)

    def connection_lost(self, peer: ReplicaId) -> None:
        """Wait no longer for this sender than for a new one."""
        if peer == self._sender:
            self._began_at = self._heard_at

    def receive(self, sender: ReplicaId, chunk: SnapshotChunk, now: float) -> bool:
        """Stage a piece. The last one installs the snapshot atomically; return whether it did."""
        state, meta = self._state, chunk.meta
        for configuration in (meta.configuration, *(it for _, it in meta.upcoming)):
            state.check_version(configuration)
        if state.halted:
            return False  # this release may not be able to read the state
        if meta.last[0] <= state.commit:
            self._finish(sender, chunk)
            return False
        if state.role == "leader" or not self._belongs_to_stream(sender, chunk, now):
            return False
        self._sender, self._heard_at = sender, now
        is_next = chunk.sequence == self._next
        if is_next and not state.admit_chunk(chunk, now):
            self.id = 0
            return False
        if state.role == "candidate":
            state.reset_election_timer(now)
        if is_next:
            state.outbox.emit(StageChunk(chunk.snapshot, chunk.sequence, chunk.data))
            self._next += 1
            if chunk.final:
                upcoming = without_void(meta.configuration_index, meta.configuration, meta.upcoming)
                state.install(chunk.snapshot, replace(meta, upcoming=upcoming), now)
                self._finish(sender, chunk)
                return True
        self._request_next(now)
        return False

    def _belongs_to_stream(self, sender: ReplicaId, chunk: SnapshotChunk, now: float) -> bool:
        """Whether the piece continues the current stream, or begins a new one."""
        if chunk.snapshot == self.id:
            return True
        if self.id and sender != self._sender:
            return False  # one stream at a time; the other sender will stop
        if chunk.sequence:
            restart = SnapshotReply(self._state.term, chunk.snapshot, 0, False)
            self._state.outbox.reply(sender, restart)
            return False
        self.id, self._next, self._began_at = chunk.snapshot, 0, now
        return True

    def _request_next(self, now: float) -> None:
        state, self._asked_at = self._state, now
        window_bytes = state.settings.max_inflight_bytes
        request = SnapshotReply(state.term, self.id, self._next, False, window_bytes)
        state.outbox.reply(self._sender, request)

    def _finish(self, sender: ReplicaId, chunk: SnapshotChunk) -> None:
        """Report that this replica has the snapshot's state, again if the first report was lost."""
        state = self._state
        if sender == self._sender:
            self.id = 0
        reply = SnapshotReply(state.term, chunk.snapshot, chunk.sequence + 1, True)
        state.outbox.emit(Send(sender, reply, state.after_everything()))
