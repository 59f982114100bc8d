"""Runs one batch to its end: hands out its units, and learns what became of them.

A conductor keeps nothing that lasts, so another one can replace it at any time. Its `Executor` do
the work, in Ray tasks or actors.
"""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress
from functools import partial
from typing import Protocol

from raycons.batches.core.planner import RUNS_PER_SLOT, Run, RunPlanner, RunReport
from raycons.batches.failures import clear_failures
from raycons.batches.pauses import pause
from raycons.batches.progress import RateMeter
from raycons.batches.provenance import finish_code_change
from raycons.batches.running.worker import InitFailed
from raycons.batches.storage.deaths import load_deaths, store_deaths
from raycons.batches.storage.records import BatchRecords, Throughput
from raycons.batches.storage.spec import BatchSpec
from raycons.client.retrying import retry_until_served
from raycons.client.shell import AsyncClient
from raycons.errors import BatchDeleted, RayconsError
from raycons.legible import printable

log = logging.getLogger(__name__)

POLL_S = 2.0  # the longest time between two looks at the number of slots
MIN_BACKOFF_S = 0.5  # after a run that could not begin; doubles
MAX_BACKOFF_S = 30.0
INIT_TRIES = 3  # in a row, after which a class whose `__init__` raises pauses its batch
NOTHING_RAN = RunReport(recorded=0, raised=0, executed=0, took_s=0.0)


class WorkerDied(Exception):
    """The process of a run has ended in the middle of it, for this reason."""

    is_shared = False  # whether another run may be the cause


class UnattributedDeath(WorkerDied):
    """The host lacked memory, or the process had several runs."""

    is_shared = True


class Executor(Protocol):
    """The processes that carry out runs."""

    shortage: str  # why `slots` found no run begun, or no room for one; "": nothing keeps them
    has_single_units: bool  # whether `slots` found that each run must have one unit

    async def slots(self, description: BatchSpec) -> int:
        """How many runs are carried out at the same time."""

    async def carry_out(self, run: Run, description: BatchSpec) -> RunReport:
        """Carry out a run; raises WorkerDied, BatchDeleted, or what kept it from beginning."""

    def stop(self) -> None:
        """End all runs at once, and free the resources of their processes."""


class BatchScheduler:
    """Conducts one batch."""

    def __init__(
        self, client: AsyncClient, id: str, description: BatchSpec, hands: Executor
    ) -> None:
        self.trouble = ""  # why no unit can run now
        self._client = client
        self._records = BatchRecords(client, id)
        self._description = description
        self._hands = hands
        self._planner = RunPlanner({}, slots=1)
        self._restored: RunPlanner | None = None  # the planner that knows the stored deaths
        self._wake = asyncio.Event()
        self._running: set[asyncio.Task[None]] = set()
        self._storing_deaths = asyncio.Lock()
        self._pause_s = MIN_BACKOFF_S
        self._paused_until = 0.0
        self._failed_inits = 0
        self._is_deleted = False
        self._speedometer = RateMeter(time.monotonic())
        self._told_at = time.monotonic()
        self._telling: asyncio.Task[None] | None = None

    def update(self, description: BatchSpec) -> None:
        """The batch has this description now."""
        before, self._description = self._description, description
        # The reason for other options or another function may be runs that never end.
        is_mended = before.options != description.options or description.has_other_code(before)
        if description.is_stopped or is_mended:
            self._hands.stop()
            for task in self._running:  # some may wait for a process, and must not begin
                task.cancel()
            self._planner = RunPlanner({}, slots=1)
        if description.code != before.code or before.paused:  # the runs may have waited for this
            self._paused_until, self._pause_s, self._failed_inits = 0.0, MIN_BACKOFF_S, 0
        self._wake.set()

    async def conduct(self) -> None:
        """Run all units, and those of later descriptions, until the batch is deleted."""
        try:
            while not self._is_deleted:
                description = self._description
                try:
                    if not description.is_stopped:
                        await self._work(description)
                except BatchDeleted:
                    break
                except Exception as error:  # noqa: BLE001  the disks are full, for example
                    await self._wait_for_better(error)
                else:
                    if self._description is description:
                        self._hands.stop()
                    while self._is_current(description):
                        await self._next_event(None)
            log.info("event=batch-deleted batch=%s", printable(self._description.name))
        finally:
            for task in self._running:
                task.cancel()
            self._hands.stop()

    async def _work(self, description: BatchSpec) -> None:
        """Run until all units have an answer, or the description changes."""
        records, planner = self._records, self._planner
        await retry_until_served(
            partial(finish_code_change, records)
        )  # its program may have died in it
        if description.retried:
            await retry_until_served(partial(clear_failures, records, description.retried))
        selection = await retry_until_served(partial(records.selection, description))
        self.trouble = ""
        planner.max_deaths = description.max_deaths
        if planner.is_done:
            self._speedometer = RateMeter(time.monotonic())
        # Ray would start the runs that wait, unless they wait for an instance.
        is_limited = description.parallel and not description.is_class
        planner.runs_per_slot = 1 if is_limited else RUNS_PER_SLOT
        # Look again at the end: an older run may have reported a failure that was released since.
        while self._is_current(description):
            pages = await retry_until_served(records.pages)
            missing = selection.without({page: each.recorded for page, each in pages.items()})
            if self._restored is not planner:
                planner.restore(
                    await retry_until_served(partial(load_deaths, records, description)), missing
                )
                self._restored = planner
            planner.replan(missing, attempts=description.attempts, delays_s=description.delays_s)
            if planner.is_done:
                return
            await self._follow(planner, description)

    async def _follow(self, planner: RunPlanner, description: BatchSpec) -> None:
        """Hand out runs until the plan has none left, or the description changes."""
        while not planner.is_done:
            planner.slots = await self._hands.slots(description)
            planner.has_single_units = self._hands.has_single_units
            if not self._is_current(description):
                return
            now = time.monotonic()
            while self._may_hand_out(now) and (run := planner.next_run(now)):
                task = asyncio.create_task(self._carry_out(planner, run, description))
                self._running.add(task)
                task.add_done_callback(self._ended)
            waits = [at - now for at in (self._paused_until, planner.wake_at or 0.0) if at > now]
            await self._next_event(min([POLL_S, *waits]))
            self._tell_pace()

    def _may_hand_out(self, now: float) -> bool:
        """Not before a death is stored: the next one may take this process with it."""
        return now >= self._paused_until and not self._storing_deaths.locked()

    def _is_current(self, description: BatchSpec) -> bool:
        return self._description is description and not self._is_deleted

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        self._wake.set()

    async def _carry_out(self, planner: RunPlanner, run: Run, description: BatchSpec) -> None:
        try:
            report = await self._hands.carry_out(run, description)
            self.trouble, self._pause_s, self._failed_inits = "", MIN_BACKOFF_S, 0
            self._speedometer.count(report.executed - report.raised.bit_count(), time.monotonic())
            planner.finished(run, report, time.monotonic())
        except WorkerDied as death:
            await self._count_death(planner, run, description, death)
        except BatchDeleted:
            self._is_deleted = True
        except InitFailed as error:
            await self._count_failed_init(description, error)
        except Exception as error:  # noqa: BLE001  a module is missing, or Ray has no such resource
            if self._description is description:  # otherwise the run was ended for that
                self._pause(error)
        finally:  # nothing ran, unless the planner has heard of the end already
            planner.finished(run, NOTHING_RAN, time.monotonic())

    async def _count_death(
        self, planner: RunPlanner, run: Run, description: BatchSpec, death: WorkerDied
    ) -> None:
        log.warning("event=worker-died batch=%s reason=%s", printable(description.name), death)
        records = self._records
        recorded = (await retry_until_served(partial(records.page, run.page))).coverage.recorded
        async with self._storing_deaths:
            planner.died(run, recorded, str(death), time.monotonic(), is_shared=death.is_shared)
            with suppress(
                RayconsError
            ):  # the disks are full, for example; the planner still counts
                await store_deaths(records, description, run.page, planner.deaths(run.page))

    async def _count_failed_init(self, spec: BatchSpec, error: InitFailed) -> None:
        if spec.code != self._description.code or time.monotonic() < self._paused_until:
            return  # the runs that wait for an instance all fail with it
        self._pause(error)
        self._failed_inits += 1
        if self._failed_inits >= INIT_TRIES:
            reason = f"{error}. Mend it, and call map again"
            with suppress(RayconsError):  # the next failure tries again
                await pause(self._client, self._records.id, spec, reason, error.args[1])

    async def _wait_for_better(self, error: Exception) -> None:
        """Wait for a while, or for another description, because the work could not begin."""
        self._pause(error)
        await self._put_pace(Throughput(0.0, self.trouble))
        await self._next_event(max(self._paused_until - time.monotonic(), 0.0))

    def _pause(self, error: Exception) -> None:
        """Hand out nothing for a while, because no unit can run."""
        now, reason = time.monotonic(), str(error).strip() or repr(error)
        if now >= self._paused_until:  # the other runs of this moment failed for the same reason
            log.warning(
                "event=batch-waits batch=%s reason=%s", printable(self._description.name), reason
            )
            self.trouble = reason
            self._paused_until = now + self._pause_s
            self._pause_s = min(2 * self._pause_s, MAX_BACKOFF_S)

    def _tell_pace(self) -> None:
        """Store the pace from time to time, for those who ask for the progress."""
        now = time.monotonic()
        if now - self._told_at < POLL_S or (self._telling and not self._telling.done()):
            return
        self._told_at = now
        pace = Throughput(self._speedometer.units_per_s(now), self.trouble or self._hands.shortage)
        self._telling = asyncio.create_task(self._put_pace(pace))

    async def _put_pace(self, pace: Throughput) -> None:
        with suppress(RayconsError):  # the next one may succeed
            await self._records.put_pace(pace)

    async def _next_event(self, timeout_s: float | None) -> None:
        """Wait until a run ends or the description changes."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._wake.wait()
        self._wake.clear()
