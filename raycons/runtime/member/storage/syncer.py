"""Syncs the store without blocking the event loop.

The loop writes batches without a sync, which takes microseconds. A syncer then syncs the
write-ahead log once for all earlier requests (group commit), and notifies the loop. Where io_uring
is available, the kernel does this without a thread (`kernel_syncer`), which is the fastest way.
Elsewhere a thread does it (`ThreadSyncer`).

After a failed sync there is no retry: the kernel may have dropped the dirty pages, and would then
report success. The process ends, and the next one reads what is on the disk.
"""

import asyncio
import logging
import os
import threading
import time
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Protocol

from raycons.runtime.member.clock import boottime

log = logging.getLogger(__name__)

STALLED_S = 0.001  # after this time, the loop yields the interpreter's lock to the sync's thread
SETTLE_AFTER_S = 0.05  # after this time without a request, the store does its maintenance
MAX_SAMPLES = 512  # the most durations of syncs to keep until the next reading


class Syncer(Protocol):
    """Makes writes durable without blocking the loop."""

    def request(self, number: int) -> None:
        """Report `number` as durable once all writes before this call are on disk."""

    def yield_to_disk(self, now: float) -> None:
        """Let a delayed sync continue; called once in each turn of a busy loop."""

    def take_durations(self) -> list[float]:
        """A sample of the durations of syncs since the last call, in seconds."""

    async def close(self) -> None:
        """Stop after the current sync; nothing more is reported."""


class Syncable(Protocol):
    """The part of a `Store` that a syncer's thread calls."""

    def sync(self) -> None: ...

    def sync_deferred(self) -> None: ...


class ThreadSyncer:
    """Group commit on a thread."""

    def __init__(
        self,
        store: Syncable,
        loop: asyncio.AbstractEventLoop,
        durable: Callable[[int], None],
        failed: Callable[[BaseException], None] | None = None,
    ) -> None:
        """`durable(number)` is called on the loop; `failed` on the thread."""
        self._store = store
        self._loop = loop
        self._durable = durable
        self._failed = failed or abort_process
        self._requests: SimpleQueue[int | None] = SimpleQueue()
        self._requested = 0
        self._waiting_since: float | None = None  # the time of the oldest unreported request
        self._durations: list[float] = []
        self._thread = threading.Thread(target=self._run, name="raycons-sync", daemon=True)
        self._thread.start()

    def request(self, number: int) -> None:
        if self._waiting_since is None:
            self._waiting_since = boottime()
        self._requested = number
        self._requests.put(number)

    def yield_to_disk(self, now: float) -> None:
        """See `Syncer`.

        A busy loop holds the interpreter's lock for 5 ms at a time, and the thread needs it twice
        for each sync: to begin, and to report. Under full load, the median commit would take 0.26
        s; with this call it takes 2.4 ms.
        """
        if self._waiting_since is not None and now - self._waiting_since >= STALLED_S:
            time.sleep(0)

    def take_durations(self) -> list[float]:
        taken, self._durations = self._durations, []
        return taken

    async def close(self) -> None:
        """See `Syncer`; this waits for the end of the thread."""
        self._requests.put(None)
        await self._loop.run_in_executor(None, self._thread.join)

    def _run(self) -> None:
        try:
            self._serve()
        except BaseException as error:  # noqa: BLE001  whatever it is, the disk's state is unknown
            self._failed(error)

    def _serve(self) -> None:
        while True:
            newest = self._next()
            while newest is not None and not self._requests.empty():
                newest = self._requests.get()
            if newest is None:
                return
            began = boottime()
            self._store.sync()
            if len(self._durations) < MAX_SAMPLES:
                self._durations.append(boottime() - began)
            try:
                self._loop.call_soon_threadsafe(self._report, newest)
            except RuntimeError:  # the loop is closed
                return

    def _next(self) -> int | None:
        """Wait for the next request; during a pause, the store does its maintenance."""
        try:
            return self._requests.get(timeout=SETTLE_AFTER_S)
        except Empty:
            self._store.sync_deferred()
            self._store.sync()
            return self._requests.get()

    def _report(self, number: int) -> None:
        # Requests since then wait for the next sync, which begins now.
        waiting = self._requested != number or not self._requests.empty()
        self._waiting_since = boottime() if waiting else None
        self._durable(number)


class LoopSyncer:
    """For a store in memory: reports all writes as durable in the next turn of the loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, durable: Callable[[int], None]) -> None:
        """`durable(number)` is called on the loop, never from within `request`."""
        self._loop = loop
        self._durable = durable
        self._newest = 0
        self._scheduled = False

    def request(self, number: int) -> None:
        self._newest = number
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._report)

    def yield_to_disk(self, now: float) -> None:
        """See `Syncer`; there is no thread to help."""

    def take_durations(self) -> list[float]:
        """See `Syncer`; nothing is synced here."""
        return []

    async def close(self) -> None:
        pass

    def _report(self) -> None:
        self._scheduled = False
        self._durable(self._newest)


def abort_process(error: BaseException) -> None:
    """End the process after a failed sync, so that the next process reads the disk."""
    log.critical("event=sync-failed pid=%d error=%r action=exit", os.getpid(), error)
    logging.shutdown()
    os._exit(74)  # EX_IOERR
