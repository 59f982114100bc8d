"""Schedules the readers of whole states: `snapshots`, `backups` and both kinds of digests.

All need a consistent view, which requires that the store has the whole applied state. Each turn of
the loop does about a millisecond of this work.
"""

from raycons.consensus.contract import NEVER, SnapshotMeta, StreamSnapshot
from raycons.consensus.quorum import Index
from raycons.runtime.member.protocol import CheckProgress, Read
from raycons.runtime.member.serving.announced_digests import AnnouncedDigests
from raycons.runtime.member.serving.backups import Backups
from raycons.runtime.member.serving.digests import Digests
from raycons.runtime.member.serving.snapshots import SnapshotStream, SnapshotTransfers
from raycons.runtime.transport.contract import ClientId

READ_PAUSE_S = 0.01  # between slices that are read ahead, because commits have priority


class StateStreams:
    """All snapshots, copies and digests in progress. Start them here, which sets `in_use`."""

    def __init__(
        self,
        snapshots: SnapshotTransfers,
        backups: Backups,
        digests: Digests,
        announced: AnnouncedDigests,
    ) -> None:
        self.snapshots = snapshots
        self.backups = backups
        self.digests = digests
        self.announced = announced
        self.in_use = False  # whether there are any; the engine checks only this in most turns
        self._read_at = 0.0

    @property
    def needs_view(self) -> bool:
        """Whether to open a view as soon as the store has the whole state."""
        return self.snapshots.needs_view or self.digests.needs_view or self.backups.needs_view

    @property
    def has_work(self) -> bool:
        """Whether there is work for the next turn of the loop."""
        digesting = self.digests.has_work or self.announced.has_work
        return digesting or self.snapshots.may_send or self.needs_view

    @property
    def read_at(self) -> float:
        """When to call `read_ahead` next."""
        wanting = any(stream.pieces.needs_more for stream in self._streams())
        return self._read_at if wanting else NEVER

    def request_snapshot(self, asked: StreamSnapshot, now: float) -> None:
        """See `SnapshotTransfers.request`."""
        self.snapshots.request(asked, now)
        self.in_use = True

    def begin_backup(self, client: ClientId, asked: Read, now: float) -> None:
        """See `Backups.begin_backup`."""
        self.backups.begin_backup(client, asked, now)
        self.in_use = True

    def request_digest(self, client: ClientId, request: int) -> None:
        """See `Digests.request`."""
        self.digests.request(client, request)
        self.in_use = True

    def announce_digest(self, client: ClientId, index: Index) -> CheckProgress:
        """See `AnnouncedDigests.announce`."""
        self.in_use = True
        return self.announced.announce(client, index)

    def client_disconnected(self, client: ClientId) -> None:
        """End the work for a client."""
        self.backups.client_disconnected(client)
        self.announced.cancel(client)

    def open_views(self, meta: SnapshotMeta, now: float) -> None:
        """Open the requested views. The store must have the whole state, which `meta` describes."""
        self.snapshots.open_views(meta, now)
        self.digests.open_views()
        self.backups.open_views(meta)

    def send_pieces(self, now: float) -> None:
        """Continue the snapshots, and update `in_use`."""
        self.snapshots.send_pieces(now)
        self.in_use = self.has_work or bool(self._streams() or self.announced.awaited)

    def read_ahead(self, now: float) -> None:
        """Read more records for the next pieces, at intervals; slow followers get larger pieces."""
        if now >= self._read_at:
            self._read_at = now + READ_PAUSE_S
            for stream in self._streams():
                if stream.pieces.needs_more:
                    stream.pieces.read()
            self.backups.close_idle(now)

    def close(self) -> None:
        """Close all views."""
        self.snapshots.close()
        self.backups.close()
        self.digests.close()
        self.announced.close()

    def _streams(self) -> list[SnapshotStream]:
        return [*self.snapshots.streams, *self.backups.streams]
