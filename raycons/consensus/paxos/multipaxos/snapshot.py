"""Snapshots: the state in pieces, for a replica whose missing slots are compacted away everywhere.

The receiver requests each next piece by its number, from any replica. All pieces belong to one
consistent view; the receiver rejects a piece of another view, or one out of order. What an acceptor
accepted above the snapshot stays, because it may be chosen.
"""

from __future__ import annotations

from random import Random

from raycons.config import RaftSettings
from raycons.consensus.contract import (
    NEVER,
    EntryId,
    HardState,
    InstallSnapshot,
    Send,
    StageChunk,
    StreamSnapshot,
)
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.paxos.multipaxos.core import Start, Write
from raycons.consensus.paxos.multipaxos.reads import Reads
from raycons.consensus.quorum import ReplicaId

PATIENCE = 4  # election timeouts of silence after which a stream ends


class Outgoing:
    """A state that is being sent to another replica."""

    __slots__ = ("heard_at", "next", "sent_at", "snapshot")

    def __init__(self, now: float) -> None:
        self.snapshot = 0  # the id of the stream; 0: the driver has not assigned it yet
        self.next = 0
        self.sent_at = self.heard_at = now


class Snapshots(Reads):
    """Replaces slots that no log has any more."""

    def __init__(
        self, id: ReplicaId, start: Start, settings: RaftSettings, random: Random, now: float
    ) -> None:
        super().__init__(id, start, settings, random, now)
        self.outgoing: dict[ReplicaId, Outgoing] = {}
        self.incoming_from: ReplicaId = 0
        self.incoming_next = 0  # the next piece that this replica needs
        self.incoming_at = -NEVER  # when the last one arrived
        self.incoming_asked_at = -NEVER

    # --- giving -----------------------------------------------------------------------------------

    def begin_snapshot(self, to: ReplicaId, now: float) -> None:
        """Stream the state to a replica that asked; if a stream is in progress, repeat a piece that
        may be lost.
        """
        if not self.shares_state(to):
            return  # it asks others, too
        stream = self.outgoing.get(to)
        if stream is None:
            stream = self.outgoing[to] = Outgoing(now)
        elif now < stream.sent_at + 2 * self.reply_timeout_s(now):
            return
        stream.sent_at = stream.heard_at = now
        self.emit(StreamSnapshot(to, stream.snapshot, stream.next))

    def receive_snapshot_reply(self, sender: ReplicaId, message: SnapshotReply, now: float) -> None:
        """The receiver requests its next piece."""
        stream = self.outgoing.get(sender)
        if stream is None:
            return
        stream.heard_at = now
        if message.installed:
            del self.outgoing[sender]
            return
        again = message.snapshot == stream.snapshot and message.next <= stream.next
        if again and message.next and now < stream.sent_at + self.reply_timeout_s(now):
            return  # a repeated request must not start a second stream
        # A request for the first piece starts a new stream. The driver assigns its id later.
        stream.snapshot = message.snapshot if message.next else 0
        stream.next, stream.sent_at = message.next, now
        self.emit(StreamSnapshot(sender, stream.snapshot, message.next))

    def give_up_old_streams(self, now: float) -> None:
        """End the streams to silent receivers, so that the driver closes their views."""
        since = now - PATIENCE * self.settings.election_timeout_s
        for peer in [peer for peer, one in self.outgoing.items() if one.heard_at < since]:
            del self.outgoing[peer]

    def streams_to(self, peer: ReplicaId) -> bool:
        """See the contract."""
        return peer in self.outgoing

    # --- receiving --------------------------------------------------------------------------------

    def check_incoming(self, now: float) -> None:
        """If no piece arrived for a while, request it again, and finally give up."""
        if now > self.incoming_at + PATIENCE * self.settings.election_timeout_s:
            self.incoming = 0
        elif now > self.incoming_asked_at + 2 * self.reply_timeout_s(now):
            self._want(now)

    def _want(self, now: float) -> None:
        self.incoming_asked_at = now
        reply = SnapshotReply(self.term, self.incoming, self.incoming_next, False)
        self.reply(self.incoming_from, reply)

    def receive_snapshot_chunk(self, sender: ReplicaId, message: SnapshotChunk, now: float) -> None:
        """Stage the piece; the last one makes the whole snapshot the state, atomically."""
        self.check_version(message.meta.configuration)
        if self.halted:
            return  # this release may not be able to read the state
        if message.meta.last[0] <= self.commit:
            if sender == self.incoming_from:
                self.incoming = 0
            self._answer_installed(sender, message)
            return
        if self.role == "leader":
            return
        if message.snapshot != self.incoming:
            if self.incoming and sender != self.incoming_from:
                return  # one stream at a time; the other sender will stop
            if message.sequence:
                reply = SnapshotReply(self.term, message.snapshot, 0, False)
                self.reply(sender, reply)
                return
            self.incoming, self.incoming_next = message.snapshot, 0
        self.incoming_from, self.incoming_at = sender, now
        if self.role == "candidate":
            self.reset_election_timer(now)
        if message.sequence == self.incoming_next:
            self.emit(StageChunk(message.snapshot, message.sequence, message.data))
            self.incoming_next += 1
            if message.final:
                self._install(sender, message, now)
                return
        self._want(now)

    def _install(self, sender: ReplicaId, message: SnapshotChunk, now: float) -> None:
        """Replace the state by the snapshot; keep what was accepted in later slots."""
        self.flush_writes(now)
        meta, last = message.meta, EntryId(*message.meta.last)
        self.incoming = 0
        self.log.reset(last)
        self.chosen = {slot for slot in self.chosen if slot > last.index}
        self.eras = [
            self.new_era(meta.configuration_index, meta.configuration),
            *(self.new_era(index, configuration) for index, configuration in meta.upcoming),
        ]
        self.commit = self.applied = last.index
        self.time_us = self.applied_time_us = meta.time_us
        self.write_number += 1
        self.hard_state_write = self.write_number
        self.emit(
            InstallSnapshot(
                self.write_number, message.snapshot, meta, HardState(self.term, decided=self.commit)
            )
        )
        self._persist_at = len(self._effects)
        self.writes.append(Write(self.write_number, (), self.commit, now))
        self._answer_installed(sender, message)
        self.advance(now)
        # What was chosen meanwhile may be missing, too. At the next heartbeat it would be more.
        self._ask(sender, now)
        if self.role == "candidate":
            self.conclude(now)

    def _answer_installed(self, sender: ReplicaId, message: SnapshotChunk) -> None:
        """Report that this replica has the snapshot's state, again if the first report was lost."""
        reply = SnapshotReply(self.term, message.snapshot, message.sequence + 1, True)
        self.emit(Send(sender, reply, self.after_everything()))
