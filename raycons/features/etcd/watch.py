"""The service Watch: one stream, on which a client creates and cancels its watches."""

import asyncio
from typing import Any

from raycons.features.etcd import statuses
from raycons.features.etcd.calls import RequestStream, abort
from raycons.features.etcd.events import WatchOptions, WatchResponseBody
from raycons.features.etcd.hub import Watcher, WatchHub
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.ranges import range_end_of
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call
from raycons.features.etcd.store import EtcdStore
from raycons.util.tasks import ignore_outcome

MAX_WATCHES = 200_000  # of a gateway

_Response = message_class("WatchResponse")
_NO_WATCH = -1
_NO_PUT, _NO_DELETE = 0, 1


class WatchStream:
    """The watches of one call, and the outlet of their watchers in the hub."""

    def __init__(
        self,
        call: Call,
        store: EtcdStore,
        hub: WatchHub,
        identity: GatewayIdentity,
        progress_s: float,
    ) -> None:
        self.turn = asyncio.Lock()  # of its watchers, to ask the leader
        self._call = call
        self._store = store
        self._hub = hub
        self._header = identity.header
        self._progress_s = progress_s
        self._watchers: dict[int, Watcher] = {}
        self._ids: dict[Watcher, tuple[int, bytes]] = {}  # also as an encoded response
        self._next_id = 0
        # Those that want notices, and whether each has had no events since the last one.
        self._silent: dict[Watcher, bool] = {}
        self._progress_requested = False
        self._progress_due = asyncio.Event()

    async def serve(self, requests: RequestStream) -> None:
        """Answer requests; the watches go on after the last one, until the call is cancelled."""
        progress = asyncio.gather(self._notify(), self._answer_progress())
        try:
            while taken := await requests.take():
                # One read for all: a watch begins after everything that was acknowledged before.
                # Without a leader it may begin earlier, as at a member of etcd that lags.
                creates = any(request.HasField("create_request") for request in taken)
                now = await self._store.best_revision() if creates else 0
                for request in taken:
                    self._handle(request, now)
            await progress
        finally:
            progress.cancel()
            ignore_outcome(progress)
            for watcher in [*self._ids]:
                self._remove(watcher)

    def _handle(self, request: Message, now: int) -> None:
        match request.WhichOneof("which"):
            case "create_request":
                self._create(request.create_request, max(now, self._hub.revision))
            case "cancel_request":
                id = request.cancel_request.watch_id
                if id in self._watchers:
                    self._remove(self._watchers[id])
                    self._send(max(now, self._hub.revision), watch_id=id, canceled=True)
            case "progress_request":
                self._progress_requested = True
                self._progress_due.set()

    def _create(self, request: Message, now: int) -> None:
        key, end = request.key or b"\0", range_end_of(request.range_end)
        refusal = self._rejection_reason(request, key, end)
        if refusal:
            self._send(now, watch_id=_NO_WATCH, created=True, canceled=True, cancel_reason=refusal)
            return
        id = request.watch_id or self._free_id()
        style = WatchOptions(
            _NO_PUT not in request.filters,
            _NO_DELETE not in request.filters,
            request.prev_kv,
            request.fragment,
        )
        after = request.start_revision - 1 if request.start_revision else now
        watcher = self._watchers[id] = Watcher(self, (key, end), after, style)
        self._ids[watcher] = id, _Response(watch_id=id).SerializeToString()
        if request.progress_notify:
            self._silent[watcher] = True
        self._send(now, watch_id=id, created=True)
        self._hub.add(watcher, now)

    def _rejection_reason(self, request: Message, key: bytes, end: bytes | None) -> str:
        if end and key >= end:
            return "mvcc: watcher range is empty"
        if request.watch_id and request.watch_id in self._watchers:
            return "mvcc: duplicate watch ID provided on the WatchStream"
        if request.start_revision < 0:
            return statuses.COMPACTED.text
        if not {*request.filters} <= {_NO_PUT, _NO_DELETE}:
            return "raycons: the only filters are NOPUT and NODELETE"
        if len(key) + len(end or b"") > 2 * self._store.client.settings.max_key_bytes + 1:
            return statuses.TOO_LARGE.text
        if self._hub.watchers >= MAX_WATCHES:
            return f"raycons: a gateway serves at most {MAX_WATCHES} watches"
        return ""

    def _free_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _remove(self, watcher: Watcher) -> None:
        id, _ = self._ids.pop(watcher)
        del self._watchers[id]
        self._silent.pop(watcher, None)
        self._hub.remove(watcher)
        self.caught_up()

    def _send(self, revision: int, **fields: Any) -> None:
        self._call.send(self._header(revision) + _Response(**fields).SerializeToString())

    # --- progress ---------------------------------------------------------------------------------

    async def _notify(self) -> None:
        """Send a notice to each watch that wants one, if it got no events since the last."""
        while True:
            await asyncio.sleep(self._progress_s)
            if any(self._silent.values()) and await self._bring_up_to_date():
                for watcher, silent in self._silent.items():
                    if silent and self._has_all(watcher):
                        self._send(self._hub.revision, watch_id=self._ids[watcher][0])
            self._silent = dict.fromkeys(self._silent, True)

    async def _answer_progress(self) -> None:
        """Answer a request for progress once no watch lags: it speaks for all of them."""
        while True:
            await self._progress_due.wait()
            self._progress_due.clear()
            now = await self._bring_up_to_date()
            if self._progress_requested and all(map(self._has_all, self._ids)):
                self._progress_requested = self._progress_due.is_set()
                self._send(self._hub.revision if self._ids else now, watch_id=_NO_WATCH)

    async def _bring_up_to_date(self) -> int:
        """Wait until current watchers have all that was acknowledged; returns that revision."""
        await self._call.drained()
        now = await self._store.wait_for_revision()
        await self._hub.wait_for_revision(now)
        return now

    def _has_all(self, watcher: Watcher) -> bool:
        # A client resumes after the revision of a notice, so that must not be before its start.
        return watcher.current and watcher.after <= self._hub.revision

    # --- the outlet -------------------------------------------------------------------------------

    def has_room(self) -> bool:
        return not self._call.congested

    async def wait_writable(self) -> None:
        await asyncio.sleep(0)  # other calls come between two rounds of a lagging watcher
        while self._call.congested:
            await self._call.drained()

    def deliver(self, watcher: Watcher, delivery: WatchResponseBody) -> None:
        if watcher in self._silent:
            self._silent[watcher] = False
        self._call.send(self._header(delivery.revision) + self._ids[watcher][1] + delivery.events)

    def caught_up(self) -> None:
        if self._progress_requested:
            self._progress_due.set()

    def compacted(self, watcher: Watcher, revision: int) -> None:
        """End the watcher, because changes up to this revision are gone."""
        id, _ = self._ids[watcher]
        self._remove(watcher)
        self._send(0, watch_id=id, canceled=True, compact_revision=revision + 1)

    def failed(self, error: Exception) -> None:
        abort(self._call, error)
