"""A member's view of its cluster's archive: whom it serves, and who waits for the archive.

A member never calls the bucket. The archiver (`raycons.features.archive`) is one of its clients,
and reports about once a second how far the archive is. The member then

- serves no client between the opening of its store and the first report, because its disk may be
  older than the archive, or another cluster may own the archive by now;
- refuses commands while the archive is too far behind, so that the loss of all disks costs little;
- refuses everything once another cluster has taken over;
- holds the requests of `sync` until their index is archived, and wakes the archiver for them.
"""

import math
from typing import Any

import msgspec

from raycons.consensus.quorum import Index
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    ArchiveNews,
    ArchiveReport,
    ArchiveState,
    AwaitArchived,
    AwaitSync,
    GetStatus,
    Read,
    RefusalCode,
    Refused,
    StatusReply,
    Submit,
)
from raycons.runtime.transport.contract import ClientId

SILENT_S = 5.0  # after this time without a report, the archiver itself is the cause

_encode = msgspec.msgpack.Encoder().encode


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """The archive of a cluster, and the run that its disks belong to; kept beside each store."""

    url: str
    run: int
    token: str  # of the run's claim
    serial: int  # rises with each run, also if the cluster moves to another archive
    archiver: str  # Ray's id of the actor that claimed the run
    max_lag_s: float


class Archiving:
    """Handles the requests about the archive at one member, and guards all others."""

    def __init__(self, ports: EnginePorts) -> None:
        self.link: Link | None = None  # None: the cluster has no archive
        self._ports = ports
        self._state = ArchiveState.SERVING
        self._blocked_reason = ""
        self._archived: Index = 0
        self._complete_at = 0.0  # the archive has all that was committed before
        self._knows_lag = False  # False: `_complete_at` is only when the member got its link
        self._reported_at = 0.0
        self._clients: set[ClientId] = set()
        self._syncs: dict[tuple[ClientId, int], Index] = {}  # by client and request
        self._archivers: dict[ClientId, tuple[int, Index]] = {}  # the request, and its `beyond`

    def open(self, link: Link, now: float) -> None:
        """The store of this member belongs to an archive: serve nobody until the first report."""
        self.keep(link, now)
        self._state = ArchiveState.STARTING

    def keep(self, link: Link, now: float) -> None:
        """Another run begins. A member that serves goes on, as when its cluster gets an archive."""
        before, self.link = self.link, link
        if before is not None and before.token == link.token:
            return  # at most the bound on the lag is new
        self._blocked_reason, self._archived, self._knows_lag = "", 0, False
        self._complete_at = self._reported_at = now
        if self._state != ArchiveState.SERVING:
            self._state = ArchiveState.STARTING
        for client in self._clients:
            self._ports.respond(client, ArchiveNews())

    # --- clients ----------------------------------------------------------------------------------

    def connected(self, client: ClientId) -> None:
        """A client connected; it learns of the archive before it gets any answer."""
        self._clients.add(client)
        if self.link is not None:
            self._ports.respond(client, ArchiveNews())

    def gone(self, client: ClientId) -> None:
        """A client's connection ended."""
        self._clients.discard(client)
        self._archivers.pop(client, None)
        if self._syncs:
            self._syncs = {key: index for key, index in self._syncs.items() if key[0] != client}

    def takes(self, client: ClientId, message: Any, now: float) -> bool:
        """Handle or refuse a client's message; False: it is for the engine. Needs a `link`."""
        kind = type(message)
        if kind is GetStatus:
            return self._asked(client, message, now)
        if kind is not Submit and kind is not Read:
            return False
        reason = self._refusal(now, writes=kind is Submit)
        if not reason:
            return False
        if self._state == ArchiveState.SUPERSEDED:
            self._ports.respond(client, ArchiveNews(reason))
        self._ports.respond(client, Refused(message.request, RefusalCode.ARCHIVE, 0, reason))
        return True

    def _refusal(self, now: float, *, writes: bool) -> str:
        assert self.link is not None
        if self._state == ArchiveState.SERVING:
            lag_s = now - self._complete_at
            if not writes or lag_s <= self.link.max_lag_s:
                return ""
            return (
                f"the cluster accepts no writes while its archive {self.link.url} is more than "
                f"{self.link.max_lag_s:g} s behind, and the lag is {lag_s:.0f} s: "
                f"{self._cause(now)}"
            )
        if self._state == ArchiveState.SUPERSEDED:
            return self._blocked_reason
        if self._state == ArchiveState.STOPPING:
            return "the cluster is stopping, and is writing its last entries to its archive"
        return (
            "the cluster will serve once it has confirmed that it owns its archive "
            f"{self.link.url}; "
            + (self._blocked_reason or "if no start is in progress, call raycons.start")
        )

    def _cause(self, now: float) -> str:
        if now - self._reported_at > SILENT_S:
            return f"the archiver has been silent for {now - self._reported_at:.0f} s"
        return self._blocked_reason

    # --- the archiver, and callers of `sync` ------------------------------------------------------

    def _asked(self, client: ClientId, message: GetStatus, now: float) -> bool:
        match message.archive:
            case ArchiveReport() as report:
                self._reported(client, report, now)
                self._answer(client, message.request, self.status(now))
            case AwaitArchived() if self._state == ArchiveState.SUPERSEDED:
                self._ports.respond(client, ArchiveNews(self._blocked_reason))
            case AwaitArchived(index):
                self._syncs[client, message.request] = index
            case AwaitSync(beyond):
                self._archivers[client] = message.request, beyond
            case _:
                return False
        self._answer_waiting()
        return True

    def _reported(self, archiver: ClientId, report: ArchiveReport, now: float) -> None:
        assert self.link is not None
        if report.token != self.link.token or self._state == ArchiveState.SUPERSEDED:
            return
        self._blocked_reason, self._reported_at = report.blocked_reason, now
        if report.state == ArchiveState.STARTING:
            return  # an archiver that has restarted, and cannot reach the bucket yet
        self._state = report.state
        self._archived = max(self._archived, report.archived)
        if math.isfinite(report.lag_s):  # a restarted archiver does not know it at first
            earliest = self._complete_at if self._knows_lag else -math.inf
            self._complete_at, self._knows_lag = max(earliest, now - report.lag_s), True
        if report.state == ArchiveState.SUPERSEDED:
            for client in self._clients - {archiver}:
                self._ports.respond(client, ArchiveNews(report.blocked_reason))

    def _answer_waiting(self) -> None:
        for key in [key for key, index in self._syncs.items() if index <= self._archived]:
            del self._syncs[key]
            self._answer(*key, {"archived": self._archived})
        wanted = max(self._syncs.values(), default=0)
        for client, (request, beyond) in [*self._archivers.items()]:
            if wanted > beyond:
                del self._archivers[client]
                self._answer(client, request, {"wanted": wanted})

    def _answer(self, client: ClientId, request: int, fields: dict[str, Any]) -> None:
        self._ports.respond(client, StatusReply(request, _encode(fields)))

    def status(self, now: float) -> dict[str, Any]:
        """The fields of the member's status; the numbers among them are also its metrics."""
        if self.link is None:
            return {"archive": None}
        return {
            "archive": msgspec.to_builtins(self.link),
            "archive_state": self._state.name.lower(),
            "archive_trouble": self._cause(now),
            "archive_index": self._archived,
            "archive_lag_s": round(now - self._complete_at, 3),
        }
