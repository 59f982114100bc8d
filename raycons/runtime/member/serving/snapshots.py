"""Sends snapshots of the state to the peers that the log cannot reach."""

from collections.abc import Iterable
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from raycons.consensus.contract import Replica, SnapshotMeta, StreamSnapshot
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.serving.send_window import EncodedChunk, SendWindow
from raycons.runtime.member.storage.log_size import LogRetention
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.member.storage.state_view import SLICE_RECORDS, SnapshotEncoder, StateView
from raycons.runtime.state_machines.contract import Table

PIECES_PER_TURN = 4  # of full size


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
        self._view.close()


class Transfer(NamedTuple):
    """A snapshot on its way to a peer."""

    stream: SnapshotStream
    window: SendWindow
    stored_bytes: int  # the size of the state on this member's disk


@dataclass(eq=False, repr=False)
class SnapshotTransfers:
    """The snapshots that a replica is sending, and the sizes of those that it sent or received."""

    _replica: Replica
    _state: WriteBehindState
    _ports: EnginePorts
    _random: Random
    _chunk_bytes: int

    def __post_init__(self) -> None:
        self.retention = LogRetention(self._replica)
        self._followers_wanted: set[ReplicaId] = set()
        self._open: dict[ReplicaId, Transfer] = {}
        self.snapshots_sent = 0
        self.bytes_moved = 0  # of all pieces sent or received, including repetitions
        self.last_snapshot_bytes = 0  # of the last complete snapshot
        self._received_bytes = 0  # of the current incoming snapshot

    @property
    def needs_view(self) -> bool:
        return bool(self._followers_wanted)

    @property
    def may_send(self) -> bool:
        """Whether a window has room for another piece."""
        return any(transfer.window.is_open for transfer in self._open.values())

    @property
    def streams(self) -> list[SnapshotStream]:
        return [transfer.stream for transfer in self._open.values()]

    def request(self, asked: StreamSnapshot, now: float) -> None:
        """Continue from the requested piece; if the stream no longer has it, start a new stream."""
        transfer = self._open.get(asked.to)
        if transfer is None or not self._continue(transfer, asked, now):
            self._drop(asked.to)
            self._followers_wanted.add(asked.to)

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
                self._open[peer] = Transfer(stream, window, self._state.stored_bytes())
                self.retention.snapshot_advanced(peer, meta.last[0], 0, now)
                self.snapshots_sent += 1
                fields = {"to": peer, "index": meta.last[0], "term": meta.last[1]}
                self._ports.event("snapshot-started", fields)
        self._followers_wanted.clear()

    def send_pieces(self, now: float) -> None:
        """Continue each transfer, or close its view if the receiver is done or has stalled."""
        for peer, transfer in list(self._open.items()):
            if self._replica.streams_to(peer) and not self._is_stale(transfer, now):
                self._send_slice(peer, transfer, now)
            else:
                self._drop(peer)

    def _is_stale(self, transfer: Transfer, now: float) -> bool:
        """Whether the transfer has stalled, and resuming it would be no better than a new one."""
        stream, window, _ = transfer
        return now > window.advanced_at + self.retention.stall_s and (
            not window.acknowledged or stream.meta.last[0] < self._replica.log.base.index
        )

    def close(self) -> None:
        for peer in list(self._open):
            self._drop(peer)
        self._followers_wanted.clear()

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
        self.last_snapshot_bytes = self._received_bytes
