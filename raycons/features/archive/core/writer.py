"""Writes one run into the archive: segments of the log, snapshots, and heartbeats.

Rules of this file:

- An object is archived only after the check that follows its write (`claims`).
- A segment is written only after its predecessor is archived, so a gap means damage.
- Only committed entries are written. So two writers of one run, as when Ray has replaced an
  archiver that still lives, write the same history, though perhaps in other segments.
- Objects are deleted only after a snapshot that covers them is archived.

A snapshot is due when the last one and its log are twice as large as the state. With the next on
its way, the archive then has three times the size of the state.
"""

import contextlib
import math
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, NamedTuple

import msgspec

from raycons.config import KIB, MIB
from raycons.consensus.contract import Entry, EntryKind
from raycons.consensus.quorum import Index
from raycons.errors import ArchiveError, RayconsError, Unavailable
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import Chain, obsolete
from raycons.features.archive.core.claims import ATTEMPTS, HEARTBEAT_S, Superseded, check_claim
from raycons.features.archive.core.contract import Bucket, Runtime, Source
from raycons.features.archive.core.format import (
    Claim,
    Heartbeat,
    Part,
    Position,
    Resumption,
    Segment,
    Snapshot,
    Summary,
)
from raycons.runtime.member.protocol import ArchiveReport, ArchiveState, LogTail
from raycons.runtime.member.serving.applier import command_of
from raycons.runtime.state_machines.kv.coordination import RenewLeases
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    InternalCommand,
    SessionCommand,
)

SEGMENT_S = 1.0  # between two segments, unless a caller of `sync` waits
URGENT_S = 0.02  # between two segments while one does
HOUSEKEEPING_S = 10.0  # between two segments of an idle cluster
RETRY_S = 1.0
SLOW_S = 5.0  # a longer lag is reported, even if no request has failed
UNANSWERED_S = 3.0  # a bucket that is silent for this time is the cause of such a lag

_decode_command = msgspec.msgpack.Decoder(SessionCommand).decode
_decode_renewals = msgspec.msgpack.Decoder(tuple[RenewLeases, ...]).decode


class Sizes(NamedTuple):
    """When the writer ends an object, and a log."""

    object_bytes: int = 4 * MIB  # a segment or part ends with the entry or piece that exceeds this
    log_bytes: int = 16 * MIB  # what the archive may have beyond twice the state
    request_bytes: int = 32 * KIB  # a smaller segment counts as this, so a start reads few objects


def continues(tail: LogTail, last: Position) -> bool:
    """Whether a log has the entry `last`, which `tail` follows, as far as it shows its entries."""
    if tail.previous is None:
        return last.index <= tail.compacted
    term, time_us = tail.previous
    if last.time_us is None:
        return term <= last.term  # that is the state's term, which exceeds a void entry's
    return (term, time_us) == (last.term, last.time_us)


def _is_housekeeping(entry: Entry) -> bool:
    """Whether an entry changes nothing but members, sessions, and the time left of leases.

    An idle cluster writes these, and the archive need not hurry for them. Sessions end with their
    cluster, and leases with the programs that hold them. So nobody misses the latest renewal of
    either after the loss of all disks.
    """
    if entry.kind != EntryKind.COMMAND:
        return True
    try:
        command = _decode_command(command_of(entry).data)
        if isinstance(command, Execute | InternalCommand):
            _decode_renewals(command.body)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


class Writer:
    """The writer of the run of `claim`. Its heartbeats begin at once; see `begin` for the rest."""

    _source: Source
    _settings: str

    def __init__(self, bucket: Bucket, claim: Claim, runtime: Runtime, sizes: Sizes) -> None:
        self.claim = claim
        self.archived = Position(0, 0, None)  # the last entry that is
        self.complete_at = runtime.now()  # all that was committed before is archived
        self.superseded = ""  # why the run has ended for good
        self.is_serving = False  # whether the archive has the state on which the cluster runs
        self._bucket = bucket
        self._runtime = runtime
        self._sizes = sizes
        self._blocked_reasons: dict[str, str] = {}  # by activity
        self._is_over = False
        self._is_closing = self._is_flushed = False
        self._is_doubtful = False  # the last check has failed
        self._written_at = runtime.now()
        self._asked_at = math.inf  # of the first request since the bucket last carried one out
        self._failure = ""  # of the latest such request
        self._snapshot_bytes = self._log_bytes = 0  # of the present chain
        self._store_bytes = 0  # of a member, at present
        self._store_bytes_then = 0  # at the last snapshot, or when this writer began
        self._lacks_entries = False  # the members' logs no longer have the next ones
        self.wants_snapshot = False  # until the next one is archived
        self._covered: Index | None = None  # by an archived snapshot, and still to be deleted
        self._unused_parts: list[str] = []  # written, but no snapshot names them yet
        runtime.spawn(self._repeat("heartbeat", self._beat))

    def report(self) -> ArchiveReport:
        """What the members must know now."""
        state = ArchiveState.SERVING if self.is_serving else ArchiveState.STARTING
        if self.superseded or self._is_closing:
            state = ArchiveState.SUPERSEDED if self.superseded else ArchiveState.STOPPING
        lag_s = self._runtime.now() - self.complete_at
        slow = self._cause_of_lag() if SLOW_S < lag_s < math.inf else ""
        blocked_reason = self.superseded or next(filter(None, self._blocked_reasons.values()), slow)
        return ArchiveReport(self.claim.token, state, self.archived.index, lag_s, blocked_reason)

    def _cause_of_lag(self) -> str:
        """The cause while requests are still on their way, or are being repeated."""
        if self._runtime.now() - self._asked_at < UNANSWERED_S:
            return "the archive is slower than the cluster"
        return self._failure or f"the archive {self._bucket.url} does not answer"

    async def begin(
        self,
        source: Source,
        settings: str,
        chain: Chain | None,
        last: Position,
        link: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Archive the state of `source`, and then follow its log. Raises RayconsError.

        If the log of `source` includes a `chain`, which ends with `last`, the run continues that.
        Otherwise it begins with a snapshot. `settings` are the cluster's, in JSON. `link` is
        called after the run's first object, and before the run counts as begun.
        """
        self._source, self._settings, run = source, settings, self.claim.run
        began = self._runtime.now()
        if chain is None:
            last = await self._write_snapshot()
        else:
            self._snapshot_bytes = chain.snapshot_bytes
            self._log_bytes = sum(
                max(each.size_bytes, self._sizes.request_bytes) for each in chain.following
            )
            if chain.newest.run < run:
                name = format.resumption_name(run, chain.newest.run, last.index)
                await self._put(name, format.encode(Resumption(**self._dated(name, last))))
            else:  # an earlier archiver may have been behind for long; the members know
                began = -math.inf
        if link is not None:
            await link()
        await self._put(format.begun_name(run), b"")
        await self._check()
        self.archived, self.complete_at, self.is_serving = last, began, True
        self._covered = last.index if chain is None else None
        source.progressed()
        self._runtime.spawn(self._repeat("log", self._follow_log))
        self._runtime.spawn(self._repeat("snapshot", self._keep_small))
        self._runtime.spawn(self._repeat("deletion", self._delete_obsolete))

    def close(self) -> None:
        """Let the next reports stop the members' service, and archive the rest without a pause."""
        self._is_closing = True

    async def flush(self, deadline: float) -> bool:
        """Wait until all that was proposed is archived; returns whether it was in time.

        The members must have received a report since `close`.
        """
        proposed = math.inf
        while self.archived.index < proposed:
            if self._is_over or self._runtime.now() >= deadline:
                return False
            with contextlib.suppress(Unavailable):  # a new leader may have dropped some of it
                proposed = min(proposed, (await self._source.tail(0, 0)).proposed)
            await self._runtime.sleep(URGENT_S)
        self._is_flushed = True
        return True

    async def write_summary(self, summary: Summary) -> None:
        """Replace the run's summary, unless the run has ended. Raises ArchiveError."""
        await check_claim(self._bucket, self.claim)  # leave nothing in the archive of another
        if not self._is_over:
            await self._bucket.put(format.summary_name(self.claim.run), format.encode_json(summary))

    def abandon(self) -> None:
        """Write nothing more."""
        self._is_over = True

    async def end(self) -> None:
        """Write nothing more, and let the next run begin at once."""
        self.abandon()
        if not self.superseded and not self._is_doubtful:
            with contextlib.suppress(ArchiveError):  # the next run waits for silence instead
                await self._write_heartbeat(ended=True)

    async def _repeat(self, activity: str, work: Callable[[], Awaitable[None]]) -> None:
        while not self._is_over:
            try:
                await work()
            except Superseded as error:
                self.superseded, self._is_over = str(error), True
                self._tell_members()
            except RayconsError as error:
                self._blocked_reasons[activity] = str(error)
                self._tell_members()
                await self._runtime.sleep(RETRY_S)
            else:
                self._blocked_reasons[activity] = ""

    def _tell_members(self) -> None:
        if self.is_serving:
            self._source.progressed()

    # --- the log ----------------------------------------------------------------------------------

    async def _follow_log(self) -> None:
        """Archive the next entries, and wait for more."""
        runtime, began = self._runtime, self._runtime.now()
        entries, is_all = await self._next_entries()
        is_urgent = self._is_closing or self._source.wanted > self.archived.index or not is_all
        is_due = began - self._written_at >= HOUSEKEEPING_S
        if entries and (is_urgent or is_due or not all(map(_is_housekeeping, entries))):
            await self._write_segment(entries)
        if is_all and not self._is_doubtful:
            self.complete_at = max(self.complete_at, began)
        self._source.progressed()
        if self._lacks_entries:
            await runtime.sleep(RETRY_S)
        elif is_all:
            await runtime.sleep(began + URGENT_S - runtime.now())
            if not self._is_closing:
                await self._source.wait(began + SEGMENT_S - runtime.now(), self.archived.index)

    async def _next_entries(self) -> tuple[list[Entry], bool]:
        """The entries for a segment, and whether they are all that were committed."""
        last, entries, size_bytes = self.archived, list[Entry](), 0
        tail = await self._source.tail(last.index, self._sizes.object_bytes)
        if not continues(tail, last):
            raise Superseded(
                f"cluster {self.claim.cluster!r} has stopped permanently: its log lacks entry "
                f"{last.index} of its archive, so its disks were replaced by older ones; start it "
                "again to resume from the archive"
            )
        self._store_bytes, applied = tail.store_bytes, tail.applied
        self._store_bytes_then = self._store_bytes_then or tail.store_bytes
        self._lacks_entries = self.archived.index < tail.compacted
        while tail.entries:
            entries += tail.entries
            size_bytes += sum(len(entry.data) for entry in tail.entries)
            if entries[-1].index >= applied or size_bytes >= self._sizes.object_bytes:
                break
            tail = await self._source.tail(entries[-1].index, self._sizes.object_bytes)
        return entries, (entries[-1].index if entries else last.index) >= applied

    async def _write_segment(self, entries: list[Entry]) -> None:
        last = Position(entries[-1].index, entries[-1].term, entries[-1].time_us)
        name = format.segment_name(self.claim.run, entries[0].index, last.index)
        content = format.encode(Segment(**self._dated(name, last), entries=tuple(entries)))
        await self._put(name, content)
        await self._check()
        self._log_bytes += max(len(content), self._sizes.request_bytes)
        self._advance(last)

    def _advance(self, last: Position) -> None:
        if last.index > self.archived.index:
            self.archived = last

    # --- snapshots --------------------------------------------------------------------------------

    async def _keep_small(self) -> None:
        """Replace the chain by a snapshot if that is due."""
        await self._runtime.sleep(RETRY_S)
        if self._needs_snapshot() and not self._is_over:
            began, log_bytes, is_wanted = self._runtime.now(), self._log_bytes, self.wants_snapshot
            last = await self._write_snapshot()
            await self._check()
            self._log_bytes -= log_bytes
            self.wants_snapshot &= not is_wanted
            self.complete_at = max(self.complete_at, began)
            self._lacks_entries, self._covered = False, last.index
            self._advance(last)
            self._source.progressed()

    async def _delete_obsolete(self) -> None:
        """Delete what the last snapshot covers. If the bucket refuses that, snapshots go on."""
        if (covered := self._covered) is not None:
            objects = format.objects_of_runs(await self._bucket.list())
            await self._bucket.delete(obsolete(objects, self.claim.run, covered))
            if self._covered == covered:
                self._covered = None
        await self._runtime.sleep(RETRY_S)

    def _needs_snapshot(self) -> bool:
        # A store is compressed, so only the change of its size shows how the state has shrunk.
        share = (
            min(1.0, self._store_bytes / self._store_bytes_then) if self._store_bytes_then else 1
        )
        allowed_bytes = 2 * share * self._snapshot_bytes + self._sizes.log_bytes
        is_large = self._snapshot_bytes + self._log_bytes >= allowed_bytes
        return self._lacks_entries or self.wants_snapshot or (is_large and not self._is_closing)

    async def _write_snapshot(self) -> Position:
        """Write a snapshot of the present state, without the check; returns its last entry."""
        await self._delete_unused_parts()
        try:
            return await self._write_copy(self._runtime.random())
        except RayconsError:
            await self._delete_unused_parts()
            raise

    async def _delete_unused_parts(self) -> None:
        """Otherwise failed attempts fill a folder's quota, and then no attempt can succeed."""
        if self._unused_parts:
            with contextlib.suppress(ArchiveError):  # if the bucket refuses that, snapshots go on
                await self._bucket.delete(self._unused_parts)
                self._unused_parts = []

    async def _write_copy(self, copy: int) -> Position:
        run, uuid = self.claim.run, self.claim.uuid
        piece = await self._source.piece(copy, 0)
        tail = await self._source.tail(piece.index, 1)
        last = Position(piece.index, *(tail.previous or (piece.term, None)))
        pieces, number, parts, size_bytes = [piece.records], 0, 0, 0
        while not piece.final:
            if sum(map(len, pieces)) >= self._sizes.object_bytes:
                name = format.part_name(run, last.index, copy, parts)
                content = format.encode(Part(name=name, uuid=uuid, pieces=tuple(pieces)))
                self._unused_parts.append(name)
                await self._put(name, content)
                pieces, parts, size_bytes = [], parts + 1, size_bytes + len(content)
            number += 1
            piece = await self._source.piece(copy, number)
            pieces.append(piece.records)
        name = format.snapshot_name(run, last.index)
        snapshot = Snapshot(
            **self._dated(name, last),
            settings=self._settings,
            store_format=self._source.store_format,
            commands=piece.version,
            term=piece.term,
            time_us=piece.time_us,
            copy=copy,
            parts=parts,
            pieces=tuple(pieces),
        )
        content = format.encode(snapshot)
        self._unused_parts = []  # a write that fails may take effect nevertheless
        await self._put(name, content)
        self._snapshot_bytes = size_bytes + len(content)
        self._store_bytes = self._store_bytes_then = tail.store_bytes
        return last

    # --- the bucket -------------------------------------------------------------------------------

    async def _beat(self) -> None:
        """Show that the run lives, and look for a successor, unless other writes do both."""
        left_s = self._written_at + HEARTBEAT_S - self._runtime.now()
        if left_s > 0 and not self._is_doubtful:
            await self._runtime.sleep(min(left_s, RETRY_S))
            return
        await self._check()
        if not self._is_over:
            await self._write_heartbeat(ended=False)

    async def _write_heartbeat(self, *, ended: bool) -> None:
        heartbeat = Heartbeat(self._runtime.date(), ended, self._is_flushed, self.archived.index)
        content = format.encode_json(heartbeat)
        await self._bucket.put(format.heartbeat_name(self.claim.run), content)
        self._written_at = self._runtime.now()

    async def _put(self, name: str, content: bytes) -> None:
        for left in reversed(range(ATTEMPTS)):
            if self._is_over:
                raise ArchiveError(self.superseded or "the run has ended")
            if self._is_doubtful:  # leave nothing at an address that is no longer this run's
                await self._check()
            try:
                with self._asking():
                    await self._bucket.put(name, content)
            except ArchiveError:
                if not left:
                    raise
            else:
                self._written_at = self._runtime.now()
                return

    async def _check(self) -> None:
        try:
            with self._asking():
                await check_claim(self._bucket, self.claim)
        except ArchiveError:
            self._is_doubtful = True
            raise
        self._is_doubtful = False

    @contextlib.contextmanager
    def _asking(self) -> Iterator[None]:
        self._asked_at = min(self._asked_at, self._runtime.now())
        try:
            yield
        except ArchiveError as error:
            self._failure = str(error)
            raise
        self._asked_at, self._failure = math.inf, ""

    def _dated(self, name: str, last: Position) -> dict[str, Any]:
        return {
            "name": name,
            "uuid": self.claim.uuid,
            "last": last,
            "made_at": self._runtime.date(),
        }
