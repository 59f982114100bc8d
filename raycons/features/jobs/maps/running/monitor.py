"""The part of a run that does not depend on the user's code returning.

It runs on the client's event loop, in another thread than the calls. It stores results, stores the
run's status, gives back the units that have not begun, and finds overdue calls. A call in C that
holds the interpreter's lock stops it, too; the scheduler then enforces `at_most` from outside.
"""

import asyncio
import logging
import os
import socket
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.errors import NoRoom, OutcomeUnknown
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.error_index import PageErrors
from raycons.features.jobs.maps.core.execution import (
    ResultRecord,
    RunExecution,
    StoreResults,
    UnitResult,
)
from raycons.features.jobs.maps.core.planner import RunReport
from raycons.features.jobs.maps.core.runs import RunningCall, RunStatus
from raycons.features.jobs.maps.running.checkpoints import Checkpoints
from raycons.features.jobs.maps.storage.indexing import errors_in
from raycons.features.jobs.maps.storage.origin_records import Origin
from raycons.features.jobs.maps.storage.records import inlined_value
from raycons.features.jobs.maps.storage.result_records import PageState
from raycons.features.rate_limits.loans import awaited_limiters
from raycons.runtime.client.retrying import retry_until_served
from raycons.util import thread_locks
from raycons.util.tasks import in_background

log = logging.getLogger(__name__)


TICK_S = 0.2
DISK_FULL_RETRY_S = 1.0  # before results are sent again to members whose disks were full


class Monitor:
    """Looks after one run. Make it on the client's event loop."""

    def __init__(
        self,
        execution: RunExecution,
        page: PageState,
        checkpoints: Checkpoints,
        on_overdue: Callable[[Monitor], None],
    ) -> None:
        self.execution = execution
        self.lock = thread_locks.Lock()  # of `execution`
        self.checkpoints = checkpoints
        self.outcome: Future[RunReport] = thread_locks.Future()
        self._records, self._run = checkpoints.records, checkpoints.run
        self._page = page
        self._on_overdue = on_overdue
        self._long: dict[int, bytes] = {}  # what stands for long results, by unit
        self._loop = asyncio.get_running_loop()
        self._wake = asyncio.Event()
        self._storing, self._reporting = asyncio.Lock(), asyncio.Lock()

    # --- for any thread ---------------------------------------------------------------------------

    def wake(self) -> None:
        """The execution has news that should not wait for the next tick."""
        self._loop.call_soon_threadsafe(self._wake.set)

    def catch_up(self) -> Future[None]:
        """Store the results and the status now; the future never raises."""
        return asyncio.run_coroutine_threadsafe(self._guarded(self._catch_up()), self._loop)

    def fail(self, error: BaseException) -> None:
        """End the run with this error, unless it has ended."""
        with self.lock:
            self.execution.close(time.monotonic())
            self.execution.drop_calls()
            if not self.outcome.done():
                self.outcome.set_exception(error)
        self.wake()

    # --- on the loop ------------------------------------------------------------------------------

    def start(self, began_at: float) -> None:
        """Look after the run, which has begun to read its inputs then, until it is over."""
        in_background(self._guarded(self._watch(began_at)))

    async def store(self) -> None:
        """Store the results that there are."""
        async with self._storing:
            while not self.outcome.done():
                with self.lock:
                    change = self.execution.next_store()
                if change is None:
                    break
                if await self._store(change) and not self.execution.has_store(time.monotonic()):
                    break
        self._wake.set()

    async def report_stuck(self) -> None:
        """Ask the scheduler to end this process."""
        await self._reporting.acquire()  # for good: this is the last status
        with self.lock:
            status = self.execution.status()
        await self._put(replace(status, is_stuck=True))

    async def _watch(self, began_at: float) -> None:
        execution = self.execution
        while not self.outcome.done():
            now = time.monotonic()
            with self.lock:
                execution.give_back_if_late(now)
                execution.settle(now)
                is_over, has_store = execution.is_over, execution.has_store(now)
                left_s = execution.left_s(now)
                report = execution.report(now - began_at) if is_over else None
            if report is not None:
                if report.raised or (report.streak and report.streak.held):
                    await self.checkpoints.check(True)
                await self.report()
                with self.lock:
                    if not self.outcome.done():
                        self.outcome.set_result(report)
                return
            if has_store and not self._storing.locked():  # it may take long, and statuses go on
                in_background(self._guarded(self.store()))
            if left_s <= 0:
                self._on_overdue(self)
            await self.report()
            timer = self._loop.call_later(left_s if 0 < left_s < TICK_S else TICK_S, self._wake.set)
            await self._wake.wait()
            self._wake.clear()
            timer.cancel()

    async def _catch_up(self) -> None:
        await self.store()
        await self.report()

    async def _store(self, change: StoreResults) -> bool:
        has_failures = change.bitmap.failed != self._page.bitmap.failed
        await self.checkpoints.check(has_failures)
        errors = await errors_in(self._records, change.records) if has_failures else {}
        packed = StoreResults(change.bitmap, [await self._packed(each) for each in change.records])
        finished = [
            unit
            for first, results in (change.records if self.checkpoints.present else ())
            for unit, result in enumerate(results, first)
            if unit in self.checkpoints.present and not result.failed
        ]
        store = partial(self._try_store, packed, finished, errors)
        is_stored, self._page = await retry_while_full(store)
        with self.lock:
            if is_stored:
                self.execution.stored(change, time.monotonic())
            else:
                self.execution.store_rejected(self._page.bitmap)
        return is_stored

    async def _try_store(
        self, change: StoreResults, finished: list[int], errors: PageErrors
    ) -> tuple[bool, PageState]:
        steps = [*map(self._records.checkpoints.deletion, finished)]
        steps += self._records.origins.addition(
            self._run.page, self._page.revision, self._origin(change)
        )
        if rows := self.checkpoints.last_rows:
            units = (at for first, each in change.records for at in range(first, first + len(each)))
            steps += [self._records.rows.addition(at, rows[at]) for at in units if at in rows]
        if errors:
            steps.append(await self._records.errors.addition(self._run.page, errors))
        try:
            return await self.checkpoints.fence.store(self._run.page, self._page, change, steps)
        except OutcomeUnknown:  # the page shows whether it was stored
            return False, await self._records.results.page(self._run.page)

    def _origin(self, change: StoreResults) -> Origin:
        run, added = self._run, change.bitmap.recorded & ~self._page.bitmap.recorded
        attempts = {
            run.page * PAGE + offset: tries if run.given_up else tries + 1  # that makes no call
            for offset, tries in run.tries.items()
            if added >> offset & 1
        }
        spans = [(first, first + len(results)) for first, results in change.records]
        return Origin(spans, socket.gethostname(), os.getpid(), time.time(), attempts)

    async def _packed(self, record: ResultRecord) -> ResultRecord:
        """The record, in which parts that were stored separately stand for the long results."""
        first, results = record
        limit = self._records.record_bytes + 1
        for at in [at for at, each in enumerate(results) if len(each.data) > limit]:
            if first + at not in self._long:
                data = inlined_value(results[at].data) or b""
                self._long[first + at] = await retry_while_full(
                    partial(self._records.put_large, data)
                )
            results[at] = UnitResult(self._long[first + at], results[at].failed)
        return record

    async def report(self) -> None:
        """Store the status, if it is time for one."""
        async with self._reporting:
            waiting = awaited_limiters()
            with self.lock:
                status = self.execution.next_status(time.monotonic(), waiting)
            if status is not None:
                await self._put(status)

    async def _put(self, status: RunStatus) -> None:
        epoch = time.time() - time.monotonic()
        calls = [RunningCall(offsets, epoch + began_at) for offsets, began_at in status.calls]
        status = replace(status, calls=calls, host=socket.gethostname(), pid=os.getpid())
        await retry_while_full(partial(self._records.runs.put_status, self._run.number, status))

    async def _guarded(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except Exception as error:  # noqa: BLE001  the run's thread raises it
            self.fail(error)


async def retry_while_full[T](call: Callable[[], Awaitable[T]]) -> T:
    """Repeat `call` until the cluster answers and has room: units must not run again for that."""
    while True:
        try:
            return await retry_until_served(call)
        except NoRoom as error:
            log.warning("event=answers-wait reason=%s", error)
            await asyncio.sleep(DISK_FULL_RETRY_S)
