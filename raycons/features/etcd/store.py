"""The store as the services use it: whole results, and etcd's errors."""

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from typing import Any

from msgspec.structs import asdict, replace

from raycons import errors
from raycons.features.etcd import statuses
from raycons.features.etcd.server.contract import Code, StatusError
from raycons.features.kv.deferred import with_deleted_counts
from raycons.features.kv.pages import LimitedRangePager, RangePager
from raycons.features.kv.watch_feed import WatchFeed
from raycons.runtime.client.requests.calls import PendingOperation
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound
from raycons.runtime.client.shell import QUESTION_S, AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import (
    DeleteDeferred,
    Failed,
    FailureCode,
    Range,
    Sweep,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdEvent,
    EtcdRange,
    EtcdRangePart,
    EtcdRangeResult,
    GetEvents,
    RequestProgress,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.kv.mvcc.history_details import Span
from raycons.runtime.state_machines.kv.mvcc.ranges import pairs_bytes
from raycons.util.tasks import first_completed

RETRY_S = 0.1  # the pause after a question that no leader answered
MAX_RANGE_BYTES = 512 * 1024 * 1024  # of one response
_LONG_RANGES = 4  # that the gateway holds at a time; the others wait
_LONG_BYTES = 4 * 1024 * 1024
_SESSION_S = 1.0  # after this time, any member may answer a serializable read
_KNOWN_S = 0.25  # for a member to say its revision
_ATTEMPTS = 3  # to read the present state in parts, while it is being compacted
_SWEPT_PER_BATCH = 2048
_HURRY_S = 1.0
_COUNTING_S = 600.0  # for the keys of a long deletion

NOW = EtcdRange(b"\0", count_only=True)  # asks for nothing but the revision
MAX_RANGES = 1000  # whose numbers of keys are kept


class CompactedError(Exception):
    """The changes up to `revision` are gone."""

    def __init__(self, revision: int) -> None:
        super().__init__(revision)
        self.revision = revision


def new_watch_id() -> int:
    """A number for `EtcdStore.events` that no other gateway has."""
    return 1 + secrets.randbits(62)


class EtcdStore:
    """Operations, ranges and changes. They raise StatusError and the errors of the client."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.leaderless = asyncio.Event()  # set while the cluster has none; see `LeaderMonitor`
        self._long_ranges = asyncio.Semaphore(_LONG_RANGES)
        # etcd answers each page with the number of keys in the whole range. The next page asks for
        # what the limit has left out, at the same revision, so that number is kept for it.
        self._left_out: dict[tuple[bytes, bytes | None, int], int] = {}

    async def submit(self, operation: AnyOperation, timeout_s: float | None = None) -> Any:
        return _raise_if_failed(await self._outcome(self.client.begin(operation, timeout_s)))

    async def revision(self, timeout_s: float | None = None) -> int:
        """A revision that includes everything that was acknowledged before."""
        return (await self._read_part(NOW, ReadLevel.LINEARIZABLE, timeout_s)).revision

    async def wait_for_revision(self) -> int:
        """As `revision`, however long the cluster has no leader."""
        while True:
            try:
                return await self.revision()
            except errors.NotApplied:
                if self.client.closed:
                    raise
                await asyncio.sleep(RETRY_S)

    async def known_revision(self) -> int:
        """The newest revision that this gateway has seen, or that a member gives at once."""
        with contextlib.suppress(errors.Unavailable):
            await self._read_part(NOW, ReadLevel.STALE, _KNOWN_S)
        return self.client.session_position.revision

    async def best_revision(self) -> int:
        """As `revision`, or as `known_revision` once it is clear that there is no leader."""

        async def without_leader() -> int:
            await self.leaderless.wait()
            return await self.known_revision()

        return await first_completed(self.wait_for_revision(), without_leader())

    async def deleted_count(self, deletion: int) -> int:
        """How many keys a long deletion has deleted."""
        counted = await with_deleted_counts(
            self.client, DeleteDeferred(0, deletion), boottime() + _COUNTING_S
        )
        return int(counted.deleted)

    async def wait_for_sweep(self) -> None:
        """Wait until the history that was compacted is deleted."""
        while not (await self.submit(Sweep(_SWEPT_PER_BATCH))).finished:
            pass

    # --- ranges -----------------------------------------------------------------------------------

    async def read_range(self, asked: EtcdRange, *, serializable: bool = False) -> EtcdRangeResult:
        """All pairs of a range up to its limit, and their number without it.

        A serializable read includes what this gateway has seen, unless no member can confirm that.
        """
        if not serializable:
            return await self._read_whole(asked, ReadLevel.LINEARIZABLE)
        # After a write with an unknown outcome, only a leader can confirm it.
        if not (self.leaderless.is_set() and self.client.session_position.in_doubt):
            with contextlib.suppress(errors.Unavailable):
                return await self._read_whole(asked, SESSION, _SESSION_S)
        return await self._read_whole(asked, ReadLevel.STALE)

    async def each_page(self, asked: EtcdRange, use: Callable[[EtcdRangeResult], object]) -> int:
        """Pass all parts of a range to `use`; returns the store's revision at the first one."""
        return await self._pages(asked, ReadLevel.LINEARIZABLE, None, use)

    async def _read_whole(
        self, asked: EtcdRange, level: ReadLevel | StalenessBound, timeout_s: float | None = None
    ) -> EtcdRangeResult:
        if asked.end is None:
            return await self._read_part(asked, level, timeout_s)
        read = self._read_count if asked.count_only else self._entries
        for _ in range(0 if asked.revision else _ATTEMPTS - 1):
            try:
                return await read(asked, level, timeout_s)
            except StatusError as error:
                if error.status != statuses.COMPACTED:
                    raise
        return await read(asked, level, timeout_s)

    async def _entries(
        self, asked: EtcdRange, level: ReadLevel | StalenessBound, timeout_s: float | None
    ) -> EtcdRangeResult:
        entries = LimitedRangePager(asked)
        size_bytes = 0
        async with contextlib.AsyncExitStack() as turn:
            while entries.query is not None:
                page = await self._read_part(entries.query, level, timeout_s)
                entries.advance(page)
                before, size_bytes = size_bytes, size_bytes + pairs_bytes(page)
                if size_bytes > MAX_RANGE_BYTES:
                    text = f"the range has more than {MAX_RANGE_BYTES} bytes: give it a limit"
                    raise StatusError(statuses.custom_status(Code.RESOURCE_EXHAUSTED, text))
                if before <= _LONG_BYTES < size_bytes:
                    await turn.enter_async_context(self._long_ranges)
        pairs: Any = tuple(entries.pairs)
        if entries.uncounted is None:
            return EtcdRangeResult(entries.revision, pairs, len(pairs), False)
        rest = entries.uncounted
        count = self._left_out.get((asked.key, asked.end, rest.revision))
        if count is None:
            count = len(pairs) + (await self._read_count(rest, level, timeout_s)).count
        self._left_out[rest.key, rest.end, rest.revision] = count - len(pairs)
        if len(self._left_out) > MAX_RANGES:
            del self._left_out[next(iter(self._left_out))]
        return EtcdRangeResult(entries.revision, pairs, count, count > len(pairs))

    async def _read_count(
        self, asked: Range, level: ReadLevel | StalenessBound, timeout_s: float | None
    ) -> EtcdRangeResult:
        counts: list[int] = []
        revision = await self._pages(
            replace(asked, limit=0), level, timeout_s, lambda page: counts.append(page.count)
        )
        return EtcdRangeResult(revision, (), sum(counts), False)

    async def _pages(
        self,
        asked: Range,
        level: ReadLevel | StalenessBound,
        timeout_s: float | None,
        use: Callable[[EtcdRangeResult], object],
    ) -> int:
        pages, revision = RangePager(asked), 0
        while pages.query is not None:
            page = await self._read_part(pages.query, level, timeout_s)
            pages.advance(page)
            use(page)
            revision = revision or page.revision
        return revision

    async def _read_part(
        self, asked: Range, level: ReadLevel | StalenessBound, timeout_s: float | None
    ) -> EtcdRangeResult:
        result = await self._outcome(self.client.begin_read(asked, level, timeout_s))
        found = _raise_if_failed(result[0] if isinstance(result, tuple) else result)  # with its age
        if not isinstance(found, EtcdRangeResult | EtcdRangePart):
            raise errors.ProtocolMismatch(f"the answer to a range is {type(found).__name__}")
        return found  # type: ignore[return-value]  # `RangePager` tells them apart

    # --- changes ----------------------------------------------------------------------------------

    async def events(
        self, span: Span, after: int, *, waits: bool, follows: bool = False, poller: int = 0
    ) -> tuple[list[EtcdEvent], int, bool]:
        """The next changes, the revision up to which they are all, and whether there are more.

        It asks until a leader answers; see `GetEvents` for the flags. Raises CompactedError.
        """
        feed, poller = WatchFeed(*span, after), poller or new_watch_id()
        while True:
            question = GetEvents(
                **asdict(feed.next_request), waits=waits, follows=follows, poller=poller
            )
            try:
                reply = await self._outcome(self.client.begin_question(question, QUESTION_S))
            except asyncio.CancelledError:
                if waits:
                    self.request_progress(poller)  # or the leader keeps the question
                raise
            except errors.NotApplied, errors.OutcomeUnknown:
                if self.client.closed:
                    raise
                await asyncio.sleep(RETRY_S)
                continue
            if isinstance(reply, Failed) and reply.reason is FailureCode.COMPACTED:
                raise CompactedError(reply.bound)
            if isinstance(reply, Failed) and reply.reason is FailureCode.FUTURE_REVISION:
                return [], reply.bound, False
            feed.add_reply(_raise_if_failed(reply))
            if not feed.next_request.place:
                events: list[Any] = [feed.take()[0] for _ in range(len(feed))]
                if any(event.place for event in events):
                    events.sort(key=lambda event: (event.revision, event.place))
                return events, reply.revision, reply.more

    def request_progress(self, poller: int) -> None:
        """Let the leader answer the `events` of this poller now; this may get lost."""
        with contextlib.suppress(errors.RayconsError):
            done = self.client.begin_question(RequestProgress(poller), _HURRY_S).done
            done.add_done_callback(asyncio.Future.exception)

    async def _outcome(self, pending: PendingOperation) -> Any:
        try:
            return await pending.done
        except BaseException as error:
            self.client.handle_wait_error(pending, error)
            raise


def _raise_if_failed(result: Any) -> Any:
    if isinstance(result, Failed):
        raise StatusError(statuses.status_of_failure(result))
    return result
