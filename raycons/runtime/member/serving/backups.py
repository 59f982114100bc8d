"""Sends copies of the state to clients, one piece per request: for backups and for the archive."""

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from raycons.consensus.contract import SnapshotMeta
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import BackupChunk, GetStatus, Read, StatusReply
from raycons.runtime.member.serving.snapshots import SnapshotStream
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.transport.contract import ClientId

COPY_IDLE_S = 60.0  # a copy that its client has not continued for longer is closed
WITH_HISTORY = b"history"  # the payload of the read that begins such a copy

_encode = msgspec.msgpack.Encoder().encode


@dataclass(slots=True)
class BackupStream:
    """A copy of the state for a client: for a backup, or with the history for an archive."""

    id: int  # chosen by the client
    request: int  # the client's last one
    asked_at: float
    tables: Iterable[Table]
    stream: SnapshotStream | None = None  # None: the view is not open yet


class Backups:
    """The copies in progress, at most one per client."""

    def __init__(self, state: WriteBehindState, ports: EnginePorts, chunk_bytes: int) -> None:
        self._state = state
        self._ports = ports
        self._chunk_bytes = chunk_bytes
        self._copies: dict[ClientId, BackupStream] = {}

    @property
    def needs_view(self) -> bool:
        """Whether a copy waits for `open_views`."""
        return any(copy.stream is None for copy in self._copies.values())

    @property
    def streams(self) -> list[SnapshotStream]:
        """The copies whose views were opened."""
        return [copy.stream for copy in self._copies.values() if copy.stream is not None]

    def begin_backup(self, client: ClientId, asked: Read, now: float) -> None:
        """Open a view for a copy; `asked.revision` is its id. A repeated request opens no other."""
        if self.continue_backup(client, GetStatus(asked.request, copy=asked.revision), now):
            return
        self.client_disconnected(client)
        tables = tuple(Table) if asked.payload == WITH_HISTORY else (Table.CURRENT,)
        self._copies[client] = BackupStream(asked.revision, asked.request, now, tables)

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

    def open_views(self, meta: SnapshotMeta) -> None:
        """Open the requested views. The store must have the whole state, which `meta` describes."""
        for client, copy in [*self._copies.items()]:
            if copy.stream is None:
                view = self._state.view()
                copy.stream = SnapshotStream(copy.id, meta, view, self._chunk_bytes, copy.tables)
                self._send_backup_chunk(client, copy, 0)

    def close_idle(self, now: float) -> None:
        """Close the copies that their clients have abandoned."""
        for client, copy in list(self._copies.items()):
            if now - copy.asked_at > COPY_IDLE_S:
                self.client_disconnected(client)

    def close(self) -> None:
        for client in list(self._copies):
            self.client_disconnected(client)

    def client_disconnected(self, client: ClientId) -> None:
        """Close the client's copy, if it has one."""
        copy = self._copies.pop(client, None)
        if copy is not None and copy.stream is not None:
            copy.stream.close()

    def _send_backup_chunk(self, client: ClientId, copy: BackupStream, sequence: int) -> None:
        assert copy.stream is not None
        meta, piece = copy.stream.meta, copy.stream.chunk(sequence)
        answer = BackupChunk(copy.id)
        if piece is not None:
            version = meta.configuration.version
            answer = BackupChunk(
                copy.id, piece.data, piece.final, *meta.last, meta.time_us, version
            )
        self._ports.respond(client, StatusReply(copy.request, _encode(answer)))
