"""Computes digests at log indexes that clients announce in advance, so that members can compare.

Members that keep applying entries are never at the same index for long. So each opens a view when
it applies the announced entry, and reads one slice of that view per turn of the loop.

Damage in the view is only reported. Otherwise a check could retire several members at once.
"""

from collections.abc import Callable
from dataclasses import dataclass

from raycons.consensus.quorum import Index
from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.member.protocol import CheckProgress, CheckState
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.member.storage.state_view import StateDigest, StateView
from raycons.runtime.state_machines.contract import Machine
from raycons.runtime.transport.contract import ClientId


@dataclass(slots=True)
class _Announcement:
    index: Index
    state: CheckState = "waiting"
    detail: str = ""


class AnnouncedDigests:
    """The latest announcement of each client."""

    def __init__(self, storage: ReplicaStorage, machine: Machine) -> None:
        self._storage = storage
        self._state = storage.state
        self._machine = machine
        self._announcements: dict[ClientId, _Announcement] = {}
        self._running: dict[ClientId, tuple[StateDigest, StateView]] = {}  # the oldest first
        self.awaited: dict[Index, Callable[[], None]] = {}  # for `Applier.after_entry`

    @property
    def has_work(self) -> bool:
        return bool(self._running)

    def announce(self, client: ClientId, index: Index) -> CheckProgress:
        """Compute the digest at `index`, unless the client has already asked for this one."""
        applied, announced = self._state.applied[0], self._announcements.get(client)
        if announced is None or announced.index != index:
            self.cancel(client)
            announced = self._announcements[client] = _Announcement(index)
        if announced.state == "waiting" and index < applied:  # also after a snapshot
            announced.state = "missed"
        self._open_views()
        return CheckProgress(announced.state, announced.detail, applied)

    def step(self) -> None:
        """Read one slice for the oldest digest in progress."""
        if not self._running:
            return
        client, (digest, _) = next(iter(self._running.items()))
        try:
            if not digest.step():
                self._finish(client, "done", digest.hexdigest())
        except StoreError as error:
            state: CheckState = "damaged" if isinstance(error, StoreCorrupt) else "failed"
            self._finish(client, state, str(error.__cause__ or error).strip())

    def cancel(self, client: ClientId) -> None:
        """Forget a client's announcement, and close its view."""
        if client in self._running:
            self._running.pop(client)[1].close()
        if self._announcements.pop(client, None) is not None:
            self._update_awaited()

    def close(self) -> None:
        for client in list(self._announcements):
            self.cancel(client)

    def _open_views(self) -> None:
        """Start the digests that wait for the entry that was applied last."""
        for client, announced in self._announcements.items():
            if announced.state == "waiting" and announced.index == self._state.applied[0]:
                while self._storage.flush_chunk():  # few, because each turn writes a full one
                    pass
                view = self._state.view(fatal=False)
                self._running[client] = StateDigest(view, self._machine.liveness()), view
                announced.state = "running"
        self._update_awaited()

    def _update_awaited(self) -> None:
        self.awaited.clear()
        for announced in self._announcements.values():
            if announced.state == "waiting":
                self.awaited[announced.index] = self._open_views

    def _finish(self, client: ClientId, state: CheckState, detail: str) -> None:
        self._running.pop(client)[1].close()
        announced = self._announcements[client]
        announced.state, announced.detail = state, detail
