"""Reads whole states during normal operation: for followers, for backups, and for digests.

All need a consistent view, which requires that the store has the whole applied state. Each turn of
the loop does about a millisecond of this work.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

import msgspec

from raycons.consensus.contract import NEVER, Replica, SnapshotMeta, StreamSnapshot
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.quorum import ReplicaId
from raycons.machines.contract import Machine, Table
from raycons.member.ports import EnginePorts
from raycons.member.protocol import BackupChunk, GetStatus, Read, StatusReply
from raycons.member.serving.send_window import EncodedChunk, SendWindow
from raycons.member.storage.log_retention import LogRetention
from raycons.member.storage.state import WriteBehindState
from raycons.member.storage.state_view import SLICE_RECORDS, SnapshotEncoder, StateDigest, StateView
from raycons.transport.contract import ClientId

READ_PAUSE_S = 0.01  # between slices that are read ahead, because commits have priority
PIECES_PER_TURN = 4  # of full size
COPY_IDLE_S = 60.0  # a copy that its client has not continued for longer is closed
WITH_HISTORY = b"history"  # the payload of the read that begins such a copy

_encode = msgspec.msgpack.Encoder().encode


class SnapshotStream:
    """A state for one receiver, read piece by piece."""

    def __init__(
        self,
        id: int,
        meta: SnapshotMeta,
        view: StateView,
        max_bytes: int,
        tables: Iterable[Table] = Table,
    ) -> None:
        self.id = id
        self.meta = meta
        self._view = view
        self.pieces = SnapshotEncoder(view.records(tables), max_bytes)
        self._last: EncodedChunk | None = None
        self.size_bytes = 0  # of the pieces so far, without repetitions

    def chunk(self, sequence: int) -> EncodedChunk | None:
        """Piece `sequence`, which must be the next one or the last one again; otherwise None."""
        if self._last is not None and sequence == self._last.sequence:
            return self._last
        expected = 0 if self._last is None else self._last.sequence + 1
        if sequence != expected or (self._last is not None and self._last.final):
            return None
        data = self.pieces.take()
        self._last = EncodedChunk(sequence, data, self.pieces.is_exhausted)
        self.pieces.read()  # read the next one while this one is sent
        self.size_bytes += len(data)
        if self._last.final:
            self.close()  # an open view keeps deleted data on the disk
        return self._last

    def close(self) -> None:
        """Close the view."""
        self._view.close()


class Transfer(NamedTuple):
    """A snapshot on its way to a peer."""

    stream: SnapshotStream
    window: SendWindow
    stored_bytes: int  # the size of the state on this member's disk


@dataclass(slots=True)
class BackupStream:
    """A copy of the state for a client: for a backup, or with the history for an archive."""

    id: int  # chosen by the client
    request: int  # the client's last one
    asked_at: float
    tables: Iterable[Table]
    stream: SnapshotStream | None = None  # None: the view is not open yet


class DigestTask(NamedTuple):
    """A digest for a client's status request."""

    client: ClientId
    request: int
    applied: int  # the last entry in the digested state
    digest: StateDigest
    view: StateView


class StateStreams:
    """All snapshots, copies and digests in progress."""

    def __init__(
        self,
        replica: Replica,
        state: WriteBehindState,
        machine: Machine,
        ports: EnginePorts,
        random: Random,
        chunk_bytes: int,
        state_bytes: Callable[[], int],
    ) -> None:
        self._replica = replica
        self._state = state
        self._machine = machine
        self._ports = ports
        self._random = random
        self._chunk_bytes = chunk_bytes
        self._state_bytes = state_bytes
        self.retention = LogRetention(replica)
        self._followers_wanted: set[ReplicaId] = set()
        self._digests_wanted: list[tuple[ClientId, int]] = []
        self._open: dict[ReplicaId, Transfer] = {}
        self._copies: dict[ClientId, BackupStream] = {}
        self._read_at = 0.0
        self._digests: list[DigestTask] = []
        self.in_use = False  # whether there are any snapshots, copies or digests
        self.snapshots_sent = 0
        self.bytes_moved = 0  # of all pieces sent or received, including repetitions
        self.last_snapshot_bytes = 0  # of the last complete snapshot
        self._received_bytes = 0  # of the current incoming snapshot

    @property
    def needs_view(self) -> bool:
        """Whether to open a view as soon as the store has the whole state."""
        return bool(self._followers_wanted or self._digests_wanted or self._backups_requested())

    @property
    def has_work(self) -> bool:
        """Whether there is work for the next turn of the loop."""
        may_send = any(transfer.window.is_open for transfer in self._open.values())
        return may_send or self.needs_view or bool(self._digests)

    @property
    def read_at(self) -> float:
        """When to call `read_ahead` next."""
        wanting = any(stream.pieces.needs_more for stream in self._streams())
        return self._read_at if wanting else NEVER

    # --- snapshots ------------------------------------------------------------------------------

    def request(self, asked: StreamSnapshot, now: float) -> None:
        """Continue from the requested piece; if the stream no longer has it, start a new stream."""
        transfer = self._open.get(asked.to)
        if transfer is None or not self._continue(transfer, asked, now):
            self._drop(asked.to)
            self._followers_wanted.add(asked.to)
            self.in_use = True

    def _continue(self, transfer: Transfer, asked: StreamSnapshot, now: float) -> bool:
        stream, window, _ = transfer
        last = stream.meta.last[0]
        if asked.snapshot == stream.id and window.acknowledged < asked.sequence <= window.end:
            window.acknowledge(asked.sequence, asked.window_bytes, now)
            self.retention.snapshot_advanced(asked.to, last, window.acknowledged_bytes, now)
            return True
        if not window.acknowledged and last < self._replica.log.base.index:
            return False  # the receiver would need a second snapshot after this one
        # A late answer names an earlier stream. The answer to a repeated piece will correct it.
        if asked.snapshot not in (0, stream.id) or asked.sequence == window.acknowledged:
            window.rewind(now)
            return True
        return False

    def open_views(self, meta: SnapshotMeta, now: float) -> None:
        """Open the requested views. The store must have the whole state, which `meta` describes."""
        for peer in sorted(self._followers_wanted):
            if self._replica.streams_to(peer):
                stream = SnapshotStream(
                    self._random.getrandbits(62) + 1, meta, self._state.view(), self._chunk_bytes
                )
                window = SendWindow(self._replica.settings, self._chunk_bytes, now)
                self._open[peer] = Transfer(stream, window, self._state_bytes())
                self.retention.snapshot_advanced(peer, meta.last[0], 0, now)
                self.snapshots_sent += 1
                fields = {"to": peer, "index": meta.last[0], "term": meta.last[1]}
                self._ports.event("snapshot-started", fields)
        self._followers_wanted.clear()
        for client, request in self._digests_wanted:
            view = self._state.view()
            digest = StateDigest(view, self._machine.liveness())
            self._digests.append(DigestTask(client, request, meta.last[0], digest, view))
        self._digests_wanted = []
        for client in self._backups_requested():
            copy = self._copies[client]
            copy.stream = SnapshotStream(
                copy.id, meta, self._state.view(), self._chunk_bytes, copy.tables
            )
            self._send_backup_chunk(client, copy, 0)

    def read_ahead(self, now: float) -> None:
        """Read more records for the next pieces, at intervals; slow followers get larger pieces."""
        if now >= self._read_at:
            self._read_at = now + READ_PAUSE_S
            for stream in self._streams():
                if stream.pieces.needs_more:
                    stream.pieces.read()
            for client, copy in list(self._copies.items()):
                if now - copy.asked_at > COPY_IDLE_S:
                    self.client_disconnected(client)

    def send_pieces(self, now: float) -> None:
        """Continue each transfer, or close its view if the receiver is done or has stalled."""
        for peer, transfer in list(self._open.items()):
            if self._replica.streams_to(peer) and not self._is_stale(transfer, now):
                self._send_slice(peer, transfer, now)
            else:
                self._drop(peer)
        self.in_use = self.has_work or bool(self._open or self._copies)

    def _is_stale(self, transfer: Transfer, now: float) -> bool:
        """Whether the transfer has stalled, and resuming it would be no better than a new one."""
        stream, window, _ = transfer
        return now > window.advanced_at + self.retention.stall_s and (
            not window.acknowledged or stream.meta.last[0] < self._replica.log.base.index
        )

    def close(self) -> None:
        """Close all views."""
        for peer in list(self._open):
            self._drop(peer)
        for client in list(self._copies):
            self.client_disconnected(client)
        for task in self._digests:
            task.view.close()
        self._followers_wanted, self._digests_wanted, self._digests = set(), [], []

    def _drop(self, peer: ReplicaId) -> None:
        self._followers_wanted.discard(peer)
        transfer = self._open.pop(peer, None)
        if transfer is not None:
            transfer.stream.close()

    def _send_slice(self, to: ReplicaId, transfer: Transfer, now: float) -> None:
        """Send as many pieces as the window and one turn of the loop allow."""
        stream, window, stored_bytes = transfer
        max_records = stream.pieces.records_taken + SLICE_RECORDS
        max_bytes = self.bytes_moved + PIECES_PER_TURN * self._chunk_bytes
        while (
            window.is_open
            and stream.pieces.records_taken < max_records
            and self.bytes_moved < max_bytes
        ):
            piece = window.take_lost(now)
            if piece is None:
                piece = stream.chunk(window.end)
                assert piece is not None
                window.add(piece, now)
            chunk = SnapshotChunk(self._replica.term, stream.id, stream.meta, *piece, stored_bytes)
            self._ports.send(to, chunk)
            self.bytes_moved += len(piece.data)
            if piece.final:
                self.last_snapshot_bytes = stream.size_bytes

    def received(self, sequence: int, size_bytes: int) -> None:
        """This replica stored a piece of a snapshot."""
        self.bytes_moved += size_bytes
        self._received_bytes = size_bytes + (self._received_bytes if sequence else 0)

    def installed(self) -> None:
        """This replica installed a snapshot."""
        self.last_snapshot_bytes = self._received_bytes

    def _streams(self) -> list[SnapshotStream]:
        copies = [copy.stream for copy in self._copies.values() if copy.stream is not None]
        return [*(transfer.stream for transfer in self._open.values()), *copies]

    # --- copies ---------------------------------------------------------------------------------

    def begin_backup(self, client: ClientId, asked: Read, now: float) -> None:
        """Open a view for a copy; `asked.revision` is its id. A repeated request opens no other."""
        if self.continue_backup(client, GetStatus(asked.request, copy=asked.revision), now):
            return
        self.client_disconnected(client)
        tables = tuple(Table) if asked.payload == WITH_HISTORY else (Table.CURRENT,)
        self._copies[client] = BackupStream(asked.revision, asked.request, now, tables)
        self.in_use = True

    def continue_backup(self, client: ClientId, asked: GetStatus, now: float) -> bool:
        """Send the requested piece of a copy; returns False if the copy has to begin first.

        If the copy is gone, because the client was away or the member restarted, the answer has no
        piece, and the client begins another copy.
        """
        copy = self._copies.get(client)
        if copy is not None and copy.id == asked.copy:
            copy.request, copy.asked_at = asked.request, now
            if copy.stream is not None:
                self._send_backup_chunk(client, copy, asked.piece)
        elif asked.piece == 0:
            return False
        else:
            self._ports.respond(
                client, StatusReply(asked.request, _encode(BackupChunk(asked.copy)))
            )
        return True

    def client_disconnected(self, client: ClientId) -> None:
        """Close the client's copy, if it has one."""
        copy = self._copies.pop(client, None)
        if copy is not None and copy.stream is not None:
            copy.stream.close()

    def _backups_requested(self) -> list[ClientId]:
        return [client for client, copy in self._copies.items() if copy.stream is None]

    def _send_backup_chunk(self, client: ClientId, copy: BackupStream, sequence: int) -> None:
        assert copy.stream is not None
        meta, piece = copy.stream.meta, copy.stream.chunk(sequence)
        answer = BackupChunk(copy.id)
        if piece is not None:
            answer = BackupChunk(
                copy.id,
                piece.data,
                piece.final,
                meta.last[0],
                meta.last[1],
                meta.time_us,
                meta.configuration.version,
            )
        self._ports.respond(client, StatusReply(copy.request, _encode(answer)))

    # --- digests --------------------------------------------------------------------------------

    def request_digest(self, client: ClientId, request: int) -> None:
        """Start a digest as soon as a view can be opened."""
        self._digests_wanted.append((client, request))
        self.in_use = True

    def continue_digest(self) -> DigestTask | None:
        """Continue the oldest digest; returns it when it is complete, and closes its view."""
        if not self._digests or self._digests[0].digest.step():
            return None
        task = self._digests.pop(0)
        task.view.close()
        return task
