"""Feeds all watches of a gateway from one question to the leader.

    the leader --changes of the hull of all watched ranges--> hub --> current watchers
                                                               '-> recent changes --,
    the leader --changes of one range-----------------------------> a lagging watcher

Rules of this file
- A watcher is *current* or *lagging*. A current one was sent every change up to the hub's revision.
  A lagging one was sent every change up to its own `after`, and a task brings it up to date.
- A watcher whose client does not read becomes lagging, and nothing is kept for it. It goes on from
  the recent changes, or from the history, so it holds up no others and takes no memory.
- A revision is sent whole, and `after` never falls: nothing is skipped, and nothing is repeated.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from operator import attrgetter
from typing import TYPE_CHECKING

from raycons.features.etcd.calls import GatewayTasks
from raycons.features.etcd.events import (
    READ_BATCH,
    RESPONSE_BYTES,
    WatchEvent,
    WatchOptions,
    WatchResponseBody,
    read_previous,
    response_bodies,
    watch_events,
)
from raycons.features.etcd.range_index import KeyRange, RangeIndex, covering_range
from raycons.features.etcd.store import CompactedError, EtcdStore, new_watch_id
from raycons.runtime.state_machines.kv.mvcc.history_details import Span, in_span

if TYPE_CHECKING:
    from raycons.features.etcd.watch import WatchStream

RECENT_BYTES = 32 * 1024 * 1024
_ASKING = 8  # lagging watchers that ask the leader at a time
_LATE_TOGETHER = 2048  # changes that a lagging watcher looks at in one turn
_LATE_KEPT = 32  # of their responses, for others
_GRACE_S = 2.0  # for a client to read one answer from the history; then the rest is dropped
_PROGRESS_RETRY_S = 0.5

_REVISION = attrgetter("revision")


class Watcher:
    """One watch; it gets the changes after the revision `after`."""

    __slots__ = ("after", "catching_up", "current", "outlet", "span", "style")

    def __init__(self, outlet: WatchStream, span: Span, after: int, style: WatchOptions) -> None:
        self.outlet = outlet
        self.span = span
        self.after = after  # while it is current, the hub's revision counts if that is higher
        self.style = style
        self.current = False
        self.catching_up: asyncio.Task[None] | None = None


class WatchHub:
    """All watchers of a gateway; see the rules at the head of this file."""

    def __init__(self, store: EtcdStore, tasks: GatewayTasks) -> None:
        self.revision = 0
        self.watchers = 0
        self._store = store
        self._tasks = tasks
        self._current = RangeIndex[Watcher]()
        self._with_previous: Counter[Span] = Counter()  # of the current watchers
        self._following: asyncio.Task[None] | None = None
        self._hull: KeyRange = (b"", b"")  # of the question that is open
        self._wanted = self._hull  # of the next one
        self._recent: list[WatchEvent] = []
        self._recent_bytes = 0
        self._recent_after = 0  # `_recent` has all changes of the hull after this revision
        self._late: dict[tuple[Span, WatchOptions, int, int], list[WatchResponseBody]] = {}
        self._asking = asyncio.Semaphore(_ASKING)
        self._hurried = False  # whether somebody waits for the end of this round
        self._poller = 0  # of the question that waits for news
        self._round_ended = asyncio.Event()

    # --- watchers ---------------------------------------------------------------------------------

    def add(self, watcher: Watcher, now: int) -> None:
        """Begin a watch; `now` is a recent revision of the store."""
        self.watchers += 1
        self._ensure_following(watcher, now)
        # The leader decides whether a revision of the past is compacted.
        if watcher.after < now or not self._admit(watcher):
            self._mark_lagging(watcher, ask_leader=watcher.after < now)

    def remove(self, watcher: Watcher) -> None:
        """End a watch; nothing more is sent for it."""
        self.watchers -= 1
        if watcher.current:
            self._remove_current(watcher)
        elif watcher.catching_up is not None:
            watcher.catching_up.cancel()
        watcher.current, watcher.catching_up = False, None
        if not self.watchers:
            self._stop()

    async def wait_for_revision(self, revision: int) -> None:
        """Wait until current watchers have every change up to this revision."""
        while self._following is not None and self.revision < revision:
            await self._next_round()

    def _admit(self, watcher: Watcher) -> bool:
        watcher.current = self._covers(watcher) and watcher.after >= self.revision
        if watcher.current:
            self._current.add(watcher.span, watcher)
            self._with_previous[watcher.span] += watcher.style.previous
        return watcher.current

    def _remove_current(self, watcher: Watcher) -> None:
        self._current.remove(watcher.span, watcher)
        self._with_previous[watcher.span] -= watcher.style.previous
        if watcher.span not in self._current.under:
            del self._with_previous[watcher.span]

    def _covers(self, watcher: Watcher) -> bool:
        return (
            self._following is not None and covering_range(watcher.span, self._hull) == self._hull
        )

    def _mark_lagging(self, watcher: Watcher, *, ask_leader: bool = False) -> None:
        if watcher.current:
            self._remove_current(watcher)
            watcher.current, watcher.after = False, max(watcher.after, self.revision)
        watcher.catching_up = self._tasks.start(self._catch_up(watcher, ask_leader))

    # --- lagging watchers -------------------------------------------------------------------------

    async def _catch_up(self, watcher: Watcher, ask_leader: bool) -> None:
        try:
            while ask_leader or not self._admit(watcher):
                await watcher.outlet.wait_writable()
                if self._following is not None and not self._covers(watcher):
                    self._wanted = covering_range(watcher.span, self._wanted)
                    await self._next_round()
                elif ask_leader or not self._covers(watcher) or watcher.after < self._recent_after:
                    await self._from_leader(watcher)
                    ask_leader = False
                else:
                    await self._from_recent(watcher)
        except CompactedError as error:
            watcher.outlet.compacted(watcher, error.revision)
        except Exception as error:  # noqa: BLE001 - the stream ends with it
            watcher.outlet.failed(error)
        else:
            watcher.catching_up = None
            watcher.outlet.caught_up()

    async def _from_leader(self, watcher: Watcher) -> None:
        async with watcher.outlet.turn:
            await watcher.outlet.wait_writable()
            async with self._asking:
                events, reached, more = await self._store.events(
                    watcher.span, watcher.after, waits=False
                )
                # An answer from the history is expensive, so it is kept for a while.
                notices = watch_events(events)
                try:
                    await self._send_backlog(watcher, notices, reached)
                    async with asyncio.timeout(_GRACE_S) as limit:
                        while watcher.after < reached:
                            await watcher.outlet.wait_writable()
                            del notices[: bisect_right(notices, watcher.after, key=_REVISION)]
                            await self._send_backlog(watcher, notices, reached)
                except TimeoutError:
                    if not limit.expired():
                        raise
                    return
        if not more:
            self._ensure_following(watcher, reached)

    async def _from_recent(self, watcher: Watcher) -> None:
        if await self._send_backlog(watcher, self._recent, self.revision):
            self._recent_bytes = sum(notice.size_bytes for notice in self._recent)
            self._cache_recent([])

    async def _send_backlog(
        self, watcher: Watcher, notices: list[WatchEvent], reached: int
    ) -> bool:
        """Send the next of these, which are all changes up to revision `reached`.

        Returns whether it had to read previous values.
        """
        first = bisect_right(notices, watcher.after, key=_REVISION)
        most = READ_BATCH if watcher.style.previous else _LATE_TOGETHER
        if first + most < len(notices):
            reached = notices[first + most].revision
        # Watchers of the same keys mostly lag by the same changes.
        alike, lacking = (watcher.span, watcher.style, watcher.after, reached), []
        responses = self._late.get(alike)
        if responses is None:
            later = notices[first : bisect_right(notices, reached, key=_REVISION)]
            own = [notice for notice in later if in_span(watcher.span, notice.event.key)]
            if watcher.style.previous:
                lacking = [each for each in own if each.lacks_previous]
                await read_previous(self._store, lacking)
            responses = response_bodies(own, watcher.style)
            if sum(len(each.events) for each in responses) <= RESPONSE_BYTES:
                self._late[alike] = responses
            if len(self._late) > _LATE_KEPT:
                del self._late[next(iter(self._late))]
        if self._send(watcher, responses):
            watcher.after = max(watcher.after, reached)
        return bool(lacking)

    def _send(self, watcher: Watcher, responses: Sequence[WatchResponseBody]) -> bool:
        """Send as many whole revisions as the client has room for; returns whether all."""
        outlet, whole = watcher.outlet, True
        for delivery in responses:
            if whole and not outlet.has_room():
                return False
            outlet.deliver(watcher, delivery)
            whole = delivery.ends_revision
            watcher.after = delivery.revision
        return True

    # --- current watchers -------------------------------------------------------------------------

    def _ensure_following(self, watcher: Watcher, now: int) -> None:
        if self._following is None:
            self._hull = self._wanted = covering_range(watcher.span)
            self.revision = now
            self._clear_recent()
            self._following = self._tasks.start(self._follow())

    def _stop(self) -> None:
        if self._following is not None:
            self._following.cancel()
        self._following = None
        self._clear_recent()
        self._end_round()

    async def _next_round(self) -> None:
        """Wait until the hub has a new answer of the leader."""
        ended = self._round_ended
        if not self._hurried:
            self._hurried = True
            self._request_progress(ended)
        await ended.wait()

    def _request_progress(self, ended: asyncio.Event) -> None:
        if not ended.is_set():
            if self._poller:
                self._store.request_progress(self._poller)
            asyncio.get_running_loop().call_later(_PROGRESS_RETRY_S, self._request_progress, ended)

    def _end_round(self) -> None:
        self._hurried = False
        self._round_ended.set()
        self._round_ended = asyncio.Event()

    async def _follow(self) -> None:
        try:
            while True:
                notices, reached = await self._next_changes()
                await self._distribute(notices, reached)
                # Only now, at the newest revision: an older one may be compacted.
                if self._wanted != self._hull:
                    self._hull = self._wanted
                    self._clear_recent()
                self._end_round()
        except Exception:  # noqa: BLE001 - each watcher finds out by itself what is wrong
            for watchers in [*self._current.under.values()]:
                for watcher in [*watchers]:
                    self._mark_lagging(watcher, ask_leader=True)
            self._stop()

    async def _next_changes(self) -> tuple[list[WatchEvent], int]:
        self._poller = new_watch_id()
        events, reached, _ = await self._store.events(
            self._hull, self.revision, waits=not self._hurried, follows=True, poller=self._poller
        )
        self._poller = 0
        return watch_events(events), max(reached, self.revision)

    async def _distribute(self, notices: list[WatchEvent], reached: int) -> None:
        by_span = self._by_span(notices)
        while lacking := self._missing_prev_kv(by_span):
            await read_previous(self._store, lacking)
            by_span = self._by_span(notices)  # watchers may have come and gone
        for span, own in by_span.items():
            shared: dict[WatchOptions, list[WatchResponseBody]] = {}
            for watcher in [*self._current.under.get(span, ())]:
                if not watcher.current:
                    continue  # its stream has ended meanwhile
                style, after = watcher.style, watcher.after
                if after >= own[0].revision:
                    responses = response_bodies(
                        (each for each in own if each.revision > after), style
                    )
                elif style in shared:
                    responses = shared[style]
                else:
                    responses = shared[style] = response_bodies(own, style)
                if not self._send(watcher, responses):
                    self._mark_lagging(watcher)
        self.revision = reached
        self._cache_recent(notices)

    def _by_span(self, notices: list[WatchEvent]) -> dict[Span, list[WatchEvent]]:
        by_span: dict[Span, list[WatchEvent]] = defaultdict(list)
        for notice in notices:
            for span in self._current.spans_with(notice.event.key):
                by_span[span].append(notice)
        return by_span

    def _missing_prev_kv(self, by_span: dict[Span, list[WatchEvent]]) -> list[WatchEvent]:
        lacking = (
            notice
            for span, notices in by_span.items()
            if self._with_previous[span]
            for notice in notices
            if notice.lacks_previous
        )
        return [*dict.fromkeys(lacking)]

    def _cache_recent(self, notices: list[WatchEvent]) -> None:
        self._recent += notices
        self._recent_bytes += sum(notice.size_bytes for notice in notices)
        while self._recent_bytes > RECENT_BYTES:
            self._recent_after = self._recent[len(self._recent) // 4].revision
            kept = bisect_right(self._recent, self._recent_after, key=_REVISION)
            self._recent_bytes -= sum(notice.size_bytes for notice in self._recent[:kept])
            del self._recent[:kept]

    def _clear_recent(self) -> None:
        self._recent, self._recent_bytes, self._recent_after = [], 0, self.revision
