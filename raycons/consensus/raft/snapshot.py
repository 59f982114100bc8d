"""Snapshots: the state in pieces, for a follower whose missing entries are compacted away.

The follower acknowledges each piece by requesting the next one, and the driver sends a window of
pieces ahead. All pieces belong to one consistent view; the follower rejects a piece of another
view, or one out of order. After a lost connection the stream continues where it stopped. Raft
paper, section 7.
"""

from __future__ import annotations

from raycons.consensus.contract import (
    EntryId,
    HardState,
    InstallSnapshot,
    Send,
    StageChunk,
    StreamSnapshot,
)
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.core import Write
from raycons.consensus.raft.messages import Append, Appended
from raycons.consensus.raft.progress import Mode, Progress
from raycons.consensus.raft.reads import Reads


class Snapshots(Reads):
    """Replaces the state of a follower that the log can no longer bring up to date."""

    incoming = 0  # the snapshot that this replica is receiving; 0: none
    incoming_next = 0  # the next piece it needs

    # --- the leader's side ------------------------------------------------------------------------

    def begin_snapshot(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """Stream the state to a follower, if it is up."""
        if now - progress.heard_at <= self.settings.election_timeout_s:
            progress.become_snapshot(now)
            self._send_piece(peer, progress, now)

    def continue_snapshot(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """If no piece arrived for a while, send the missing one again."""
        if now - progress.snapshot_sent_at > 4 * self.settings.heartbeat_interval_s:
            self._send_piece(peer, progress, now)

    def _send_piece(
        self, peer: ReplicaId, progress: Progress, now: float, window_bytes: int = 0
    ) -> None:
        progress.snapshot_sent_at, progress.sent_round = now, self.round
        self.emit(StreamSnapshot(peer, progress.snapshot, progress.snapshot_next, window_bytes))

    def receive_snapshot_reply(self, sender: ReplicaId, message: SnapshotReply, now: float) -> None:
        """The follower requests its next piece."""
        progress = self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at = now
        if progress.mode is not Mode.SNAPSHOT:
            return
        if message.installed:
            # The log may have been compacted past that snapshot meanwhile; the probe will show it.
            progress.become_probe(self.log.base.index + 1)
            self.send_append(sender, progress, now)
            return
        again = message.snapshot == progress.snapshot and message.next <= progress.snapshot_next
        if again and message.next:
            return  # a repeated request must not start a second stream
        progress.snapshot, progress.snapshot_next = message.snapshot, message.next
        self._send_piece(sender, progress, now, message.window_bytes)

    def stop_leading(self, now: float) -> None:
        """Discard pieces that were not sent yet: they would leave in another leader's term."""
        super().stop_leading(now)
        kept = [effect for effect in self._effects if type(effect) is not StreamSnapshot]
        assert self._persist_at == 0, "a leader installs no snapshot"
        self._effects = kept

    def streams_to(self, peer: ReplicaId) -> bool:
        """See the contract."""
        progress = self.progress.get(peer)
        return progress is not None and progress.mode is Mode.SNAPSHOT

    def position_of(self, peer: ReplicaId) -> Index:
        """See the contract."""
        progress = self.progress.get(peer)
        return 0 if progress is None else progress.match

    # --- the follower's side ----------------------------------------------------------------------

    def receive_append(self, sender: ReplicaId, message: Append, now: float) -> None:
        """Once the log matches the leader's, no snapshot is needed."""
        super().receive_append(sender, message, now)
        if self.acknowledge is not None:
            self.incoming = 0

    def receive_snapshot_chunk(self, sender: ReplicaId, message: SnapshotChunk, now: float) -> None:
        """Stage the piece; the last one makes the whole snapshot the state, atomically."""
        self.follow(sender, now)
        self.check_version(message.meta.configuration)
        if self.halted:
            return  # this release may not be able to read the state
        last = EntryId(*message.meta.last)
        if last.index > self.commit and self.log.holds(last):
            # This replica has these entries, and may have acknowledged later ones: keep the log.
            self.commit_to(last.index, now)
        if last.index <= self.commit:
            self.incoming = 0
            self.answer_installed(sender, message, self.commit)
            return
        if message.snapshot != self.incoming:
            if message.sequence:
                self.reply(sender, SnapshotReply(self.term, message.snapshot, 0, False))
                return
            self.incoming, self.incoming_next = message.snapshot, 0
        if message.sequence == self.incoming_next:
            if not self.admit_chunk(message, now):
                self.incoming = 0
                return
            self.emit(StageChunk(message.snapshot, message.sequence, message.data))
            self.incoming_next += 1
            if message.final:
                self.install(sender, message, now)
                return
        window_bytes = self.settings.max_inflight_bytes
        reply = SnapshotReply(self.term, self.incoming, self.incoming_next, False, window_bytes)
        self.reply(sender, reply)

    def install(self, sender: ReplicaId, message: SnapshotChunk, now: float) -> None:
        """Replace the state by the snapshot, and drop the log, which lacks the snapshot's last
        entry.
        """
        self.flush_writes(now)
        self.incoming = 0
        last = EntryId(*message.meta.last)
        self.log.reset(last, message.meta.time_us)
        self.configurations = [(message.meta.configuration_index, message.meta.configuration)]
        self.commit = self.applied = last.index
        self.write_number += 1
        self.hard_state_write = self.write_number
        self.emit(
            InstallSnapshot(
                self.write_number,
                message.snapshot,
                message.meta,
                HardState(self.term, self.vote),
            )
        )
        self._persist_at = len(self._effects)
        self.writes.append(Write(self.write_number, last, now))
        self.durable_index = 0
        self.acknowledge = None
        self.answer_installed(sender, message, last.index)

    def answer_installed(self, sender: ReplicaId, message: SnapshotChunk, held: Index) -> None:
        """Report that this replica has the snapshot's state, again if the first report was lost.

        The Appended goes first, so that the leader knows the follower's index before it probes.
        """
        after = self.after_everything()
        reply = SnapshotReply(self.term, message.snapshot, message.sequence + 1, True)
        self.emit(Send(sender, Appended(self.term, held), after))
        self.emit(Send(sender, reply, after))
