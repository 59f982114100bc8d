"""Syncs with io_uring: the kernel does the work and notifies the event loop.

No Python thread waits for the disk, so none competes with the loop for the interpreter's lock. With
three members on two cores, a sync is reported after 0.25 ms instead of 0.34 ms with the thread of
`syncer`, and a write costs a fifth less processor time. Only a sync that includes a directory,
after the creation of a file, still needs a thread.

io_uring needs Linux 5.6, and container runtimes forbid it by default. `make_syncer` then uses the
thread. The older io_submit would also work, but it delays the closing of a dead process's sockets
by 40 ms, and so the detection of its failure.
"""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from errno import EIO
from functools import partial
from typing import TYPE_CHECKING

from raycons.runtime.member.clock import boottime
from raycons.runtime.member.storage.syncer import (
    MAX_SAMPLES,
    SETTLE_AFTER_S,
    STALLED_S,
    LoopSyncer,
    Syncer,
    ThreadSyncer,
    abort_process,
)
from raycons.runtime.store.contract import FileSyncable, Store
from raycons.runtime.system.disks import sync_data

if TYPE_CHECKING:
    from caio.linux_uring import Context

log = logging.getLogger(__name__)

MAX_FILES = 64  # in one sync; normally one file of the log, or two at the change to the next


def make_syncer(
    store: Store,
    loop: asyncio.AbstractEventLoop,
    durable: Callable[[int], None],
    *,
    on_disk: bool,
) -> Syncer:
    """The fastest syncer for store and system; `on_disk` is False for a store in memory."""
    if not on_disk:
        return LoopSyncer(loop, durable)
    if isinstance(store, FileSyncable):
        try:
            from caio.linux_uring import Context

            return KernelSyncer(store, loop, durable, Context(MAX_FILES))
        except (ImportError, OSError, SystemError) as error:
            log.info("event=sync-by-thread reason=%r", error)
    return ThreadSyncer(store, loop, durable)


class KernelSyncer:
    """Group commit without a thread; implements `Syncer`.

    idle --request--> syncing, in the kernel (`_awaited` files) or on a thread (`_aside`)
    syncing --request--> `_wanted`: another sync begins as soon as this one ends
    syncing --last result--> reported --> idle, or syncing if wanted
    idle --pause--> syncing for the store's maintenance (`_settling`), which is not reported
    any --error, closed--> over
    """

    def __init__(
        self,
        store: Store,
        loop: asyncio.AbstractEventLoop,
        durable: Callable[[int], None],
        context: Context,
        failed: Callable[[BaseException], None] = abort_process,
    ) -> None:
        """`store` is a `FileSyncable`; `durable(number)` and `failed` are called on the loop."""
        from caio.linux_uring import Operation

        assert isinstance(store, FileSyncable)
        self._store: Store = store
        self._files: FileSyncable = store
        self._loop = loop
        self._durable = durable
        self._failed = failed
        self._context = context
        self._new_operation = Operation.fdsync
        self._requested = 0
        self._wanted = False  # whether there was a request since the current sync began
        self._covered = 0  # the newest number that the current sync makes durable
        self._began: float | None = None  # when the current sync began
        self._awaited = 0  # the number of files that the kernel still has to sync
        self._results: list[int] = []
        self._aside: asyncio.Future[None] | None = None  # a sync that a thread waits for
        self._thread = ThreadPoolExecutor(1, "raycons-sync")  # starts when it is first needed
        self._ended_at = 0.0
        self._pause: asyncio.TimerHandle | None = None
        self._settling = False  # whether the current sync is for the store's maintenance
        self._over = False  # whether it was closed or failed
        self._durations: list[float] = []
        loop.add_reader(context.fileno, self._on_completion)

    def request(self, number: int) -> None:
        self._requested = number
        self._wanted = True
        if self._began is None and not self._over:
            self._begin()

    def yield_to_disk(self, now: float) -> None:
        """See `Syncer`; the kernel needs no help, but a thread does."""
        if self._aside is not None and self._began is not None and now - self._began >= STALLED_S:
            time.sleep(0)

    def take_durations(self) -> list[float]:
        taken, self._durations = self._durations, []
        return taken

    async def close(self) -> None:
        """See `Syncer`; this waits for the current sync, regardless of its duration."""
        self._over = True
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._context.fileno)
        if self._aside is not None:
            await asyncio.wait([self._aside])
        if self._awaited:
            await self._loop.run_in_executor(self._thread, self._await_kernel)
            self._awaited = 0  # a failed member closes it twice: after the failure, and at the stop
        self._thread.shutdown(wait=False)

    # --- one sync ---------------------------------------------------------------------------------

    def _begin(self) -> None:
        """Start a sync of everything written so far."""
        self._wanted, self._covered = False, self._requested
        self._began = boottime()
        try:
            files = self._files.begin_sync()
            if files is None:
                self._sync_on_thread(self._store.sync, self._report)
            elif not files:
                self._loop.call_soon(self._finish)
            elif len(files) > MAX_FILES:
                self._sync_on_thread(partial(self._sync_files, files), self._finish)
            else:
                self._submit(files)
        except BaseException as error:  # noqa: BLE001  whatever it is, the disk's state is unknown
            self._fail(error)

    def _submit(self, files: list[int]) -> None:
        operations = []
        for descriptor in files:
            operation = self._new_operation(descriptor)
            operation.set_callback(self._results.append)
            operations.append(operation)
        self._awaited = self._context.submit(*operations)
        if self._awaited != len(files):
            raise OSError(f"the kernel took {self._awaited} of {len(files)} files to sync")
        self._context.flush()
        if self._results:  # some files are done already
            self._loop.call_soon(self._take_results)

    def _sync_on_thread(self, sync: Callable[[], None], done: Callable[[], None]) -> None:
        """Run a sync on a thread, because the kernel cannot do all of it."""

        def waited(aside: asyncio.Future[None]) -> None:
            self._aside = None
            error = aside.exception()
            if self._over:
                return
            if error is None:
                done()
            else:
                self._fail(error)

        self._aside = self._loop.run_in_executor(self._thread, sync)
        self._aside.add_done_callback(waited)

    def _on_completion(self) -> None:
        try:  # noqa: SIM105 - `suppress` is slower, and every write waits here
            self._context.poll()
        except BlockingIOError:
            pass  # an earlier notification; the ring may still have results
        self._context.process_events()
        self._take_results()

    def _take_results(self) -> None:
        if self._awaited and len(self._results) == self._awaited:
            self._awaited = 0
            self._finish()

    def _finish(self) -> None:
        if self._over:
            return
        refused = [result for result in self._results if result]
        self._results.clear()
        error = _as_error(refused[0]) if refused else None
        try:
            self._files.end_sync(error)
        except BaseException as failure:  # noqa: BLE001  see `_begin`
            self._fail(failure)
        else:
            self._report()

    def _report(self) -> None:
        """Start the next sync if there is one, and then report this one."""
        assert self._began is not None
        self._ended_at = boottime()
        if len(self._durations) < MAX_SAMPLES:
            self._durations.append(self._ended_at - self._began)
        self._began = None
        number, settling, self._settling = self._covered, self._settling, False
        if self._wanted:
            self._begin()
        elif not settling and self._pause is None:
            self._pause = self._loop.call_later(SETTLE_AFTER_S, self._on_idle)
        if not settling and not self._over:
            self._durable(number)

    def _sync_files(self, files: list[int]) -> None:
        for descriptor in files:
            try:
                sync_data(descriptor)
            except OSError as error:
                self._results.append(-(error.errno or EIO))

    def _fail(self, error: BaseException) -> None:
        self._over = True
        self._failed(error)

    def _await_kernel(self) -> None:
        while len(self._results) < self._awaited:
            self._context.process_events(MAX_FILES, 1, -1)

    # --- pauses -----------------------------------------------------------------------------------

    def _on_idle(self) -> None:
        """Use a pause without requests for the store's maintenance."""
        self._pause = None
        if self._over:
            return
        left_s = self._ended_at + SETTLE_AFTER_S - boottime()
        if self._began is not None or left_s > 0:
            again_s = max(left_s, 0.0) or SETTLE_AFTER_S
            self._pause = self._loop.call_later(again_s, self._on_idle)
            return
        self._settling = True
        try:
            self._store.sync_deferred()
        except BaseException as error:  # noqa: BLE001  see `_begin`
            self._fail(error)
        else:
            self._begin()


def _as_error(result: int) -> OSError:
    """The kernel's result, a negative error number, as an exception."""
    return OSError(-result, os.strerror(-result))
