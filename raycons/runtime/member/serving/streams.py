"""Schedules the readers of whole states: `snapshots`, `backups` and both kinds of digests.

All need a consistent view, which requires that the store has the whole applied state. Each turn of
the loop does about a millisecond of this work.
"""

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from raycons.consensus.contract import NEVER, Replica, StreamSnapshot
from raycons.consensus.quorum import Index
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import CheckProgress, Read, StatusReply
from raycons.runtime.member.serving.announced_digests import AnnouncedDigests
from raycons.runtime.member.serving.applier import Applier
from raycons.runtime.member.serving.backups import Backups
from raycons.runtime.member.serving.digests import Digests
from raycons.runtime.member.serving.snapshots import SnapshotStream, SnapshotTransfers
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.state_machines.contract import Machine
from raycons.runtime.transport.contract import ClientId

READ_PAUSE_S = 0.01  # between slices that are read ahead, because commits have priority
CHUNKS_BEFORE_VIEW = 2  # written in one turn, so that a view can open under constant writes


class StateStreams:
    """All snapshots, copies and digests in progress. Start them here, which sets `in_use`."""

    def __init__(
        self,
        replica: Replica,
        storage: ReplicaStorage,
        machine: Machine,
        applier: Applier,
        ports: EnginePorts,
        random: Random,
        chunk_bytes: int,
        status: Callable[[float], dict[str, Any]],
    ) -> None:
        self._storage = storage
        self._applier = applier
        self._ports = ports
        self._status = status
        self.snapshots = SnapshotTransfers(replica, storage.state, ports, random, chunk_bytes)
        self.digests = Digests(storage.state, machine)
        self.backups = Backups(storage.state, ports, chunk_bytes)
        self.announced = AnnouncedDigests(storage, machine)
        applier.after_entry = self.announced.awaited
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

    def step(self, now: float) -> None:
        """Do one turn's share of the work, and update `in_use`."""
        if self.has_work:
            self._open_views(now)
            self._continue_digest(now)
        self.snapshots.send_pieces(now)
        self.in_use = self.has_work or bool(self._streams() or self.announced.awaited)
        self._read_ahead(now)

    def next_deadline(self) -> float:
        """When to call `step` next."""
        if self.has_work:
            return 0.0
        wanting = any(stream.pieces.needs_more for stream in self._streams())
        return self._read_at if wanting else NEVER

    def request_snapshot(self, asked: StreamSnapshot, now: float) -> None:
        self.snapshots.request(asked, now)
        self.in_use = True

    def begin_backup(self, client: ClientId, asked: Read, now: float) -> None:
        self.backups.begin_backup(client, asked, now)
        self.in_use = True

    def request_digest(self, client: ClientId, request: int) -> None:
        self.digests.request(client, request)
        self.in_use = True

    def announce_digest(self, client: ClientId, index: Index) -> CheckProgress:
        self.in_use = True
        return self.announced.announce(client, index)

    def client_disconnected(self, client: ClientId) -> None:
        """End the work for a client."""
        self.backups.client_disconnected(client)
        self.announced.cancel(client)

    def _open_views(self, now: float) -> None:
        """Open the requested views, once the store has the whole state."""
        if not self.needs_view:
            return
        state = self._storage.state
        for _ in range(CHUNKS_BEFORE_VIEW):
            if state.pending_chunks():
                self._applier.flush_chunk(now)
        if not state.pending_chunks():
            meta = self._storage.snapshot_meta()
            self.snapshots.open_views(meta, now)
            self.digests.open_views()
            self.backups.open_views(meta)

    def _continue_digest(self, now: float) -> None:
        if not self.digests.has_work:
            self.announced.step()
        task = self.digests.step()
        if task is not None:
            status = self._status(now)
            status["digest"] = task.digest.hexdigest()
            status["digest_at"] = task.applied
            status["digest_records"] = task.digest.counted
            reply = StatusReply(task.request, msgspec.msgpack.encode(status))
            self._ports.respond(task.client, reply)

    def _read_ahead(self, now: float) -> None:
        """Read more records for the next pieces, at intervals; slow followers get larger pieces."""
        if now >= self._read_at:
            self._read_at = now + READ_PAUSE_S
            for stream in self._streams():
                if stream.pieces.needs_more:
                    stream.pieces.read()
            self.backups.close_idle(now)

    def close(self) -> None:
        self.snapshots.close()
        self.backups.close()
        self.digests.close()
        self.announced.close()

    def _streams(self) -> list[SnapshotStream]:
        return [*self.snapshots.streams, *self.backups.streams]
