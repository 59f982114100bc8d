"""Runs one batch to its end: hands out its units, and learns what became of them.

A scheduler keeps nothing that lasts, so another one can replace it at any time. Its `Executor` does
the work, in Ray tasks or actors.
"""

import asyncio
import logging
import time
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from raycons.errors import JobDeleted, RayconsError
from raycons.features.jobs.maps.core.blame import DeathCause, WorkerDeath
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.live_runs import LiveRuns
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.retries import RetryCounts, RetryTracker, count_retries
from raycons.features.jobs.maps.core.runs import STATUS_S, RunStatus
from raycons.features.jobs.maps.core.stealing import StealingPlanner
from raycons.features.jobs.maps.core.triage import TriagePlanner
from raycons.features.jobs.maps.failures import clear_failures, finish_retry
from raycons.features.jobs.maps.pauses import most_common_error, pause, too_many_failures
from raycons.features.jobs.maps.progress import RateMeter
from raycons.features.jobs.maps.provenance import CodeVersion, Provenance, finish_code_change
from raycons.features.jobs.maps.running.checkpoints import saved_in
from raycons.features.jobs.maps.running.contract import (
    Executor,
    WorkerDied,
    WorkerKilled,
    WorkerLost,
)
from raycons.features.jobs.maps.running.rows import RowScheduler
from raycons.features.jobs.maps.running.timelines import TimelineRecorder
from raycons.features.jobs.maps.running.worker import InitFailed
from raycons.features.jobs.maps.running_units import straggler_age_s
from raycons.features.jobs.maps.storage.plans import StoredPlans
from raycons.features.jobs.maps.storage.records import BatchRecords, Throughput
from raycons.features.jobs.maps.storage.run_records import RunLimit
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.summing import Summarizer
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.shell import AsyncClient
from raycons.util.backoff import doubled
from raycons.util.formatting import printable

log = logging.getLogger(__name__)

POLL_S = 2.0  # the longest time between two looks at the number of slots
MIN_BACKOFF_S = 0.5  # after a run that could not begin; doubles
MAX_BACKOFF_S = 30.0
INIT_TRIES = 3  # in a row, after which a class whose `__init__` raises pauses its batch
PROMPT_S = 1.0  # a cluster that answers later may be the reason for a worker's silence
NOTHING_RAN = RunReport(recorded=0, raised=0, executed=0, took_s=0.0)


class BatchScheduler:
    """Schedules the units of one batch."""

    def __init__(
        self, client: AsyncClient, id: str, spec: BatchSpec, executor: Executor, job: str = ""
    ) -> None:
        """`job` is the Ray job of the coordinator."""
        self.blocked_reason = ""  # why no unit can run now
        self._records = BatchRecords(client, id)
        self._spec = spec
        self._executor = executor
        self._plans = StoredPlans(self._records, job)
        self._summarizer = Summarizer(self._records)
        self._timeline = TimelineRecorder(self._records)
        self._rows = RowScheduler(self._records)
        self._planner: TriagePlanner | None = None  # while there is work
        self._interrupted: TriagePlanner | None = None  # by a pause or a cancel, and not yet stored
        self._has_planned = False  # then the stored runs are this scheduler's, which it has ended
        self._live = LiveRuns()
        self._failed: dict[int, int] = {}  # the number of failed units, by page
        self._earlier_failures = 0  # those of them that are of other code
        self._selection = UnitSelection([])
        self._wake = asyncio.Event()
        self._running: set[asyncio.Task[None]] = set()
        self._pause_s = MIN_BACKOFF_S
        self._paused_until = 0.0
        self._failed_inits = 0
        self._is_deleted = False
        self._rate_meter = RateMeter(time.monotonic())
        self._retries = RetryTracker(time.monotonic())
        self._durations = Durations()
        self._told_at = time.monotonic()
        self._telling: asyncio.Task[None] | None = None

    def update(self, spec: BatchSpec) -> None:
        """The batch has this spec now."""
        before, self._spec = self._spec, spec
        # The reason for other options or another function may be runs that never end.
        is_mended = spec.has_other_workers(before) or spec.has_other_code(before)
        if spec.is_stopped:
            self._interrupted = self._planner or self._interrupted
        if spec.is_stopped or is_mended:
            self._stop()
        is_renewed = (spec.code, spec.job) != (before.code, before.job)  # a job brings its files
        if is_renewed or before.paused:  # the runs may have waited for this
            self._paused_until, self._pause_s, self._failed_inits = 0.0, MIN_BACKOFF_S, 0
        self._wake.set()

    async def run(self) -> None:
        """Run all units, and those of later specs, until the batch is deleted."""
        try:
            while not self._is_deleted:
                spec = self._spec
                try:
                    await self._store_interrupted(spec)
                    if not spec.is_stopped:
                        await self._run_until_done(spec)
                        await self._finish(spec)
                except JobDeleted:
                    break
                except Exception as error:  # noqa: BLE001  the disks are full, for example
                    if self._spec is spec:  # otherwise the last step may have been ended for that
                        await self._wait_before_retry(error)
                else:
                    # Workers keep their models for the next inputs.
                    if self._spec is spec and not spec.is_growing:
                        self._stop()
                    while self._is_current(spec):
                        await self._next_event(None)
            log.info("event=batch-deleted batch=%s", printable(self._spec.name))
        finally:
            self._stop()

    def _stop(self) -> None:
        """End all runs, and drop the plan."""
        self._executor.stop()
        self._drop_plan()

    def _drop_plan(self) -> None:
        self._timeline.stop()
        for task in self._running:  # some may wait for a process, and must not begin
            task.cancel()
        self._planner, self._live = None, LiveRuns()

    async def _store_interrupted(self, spec: BatchSpec) -> None:
        """The batch may go on in another coordinator, which must not count these runs as lost."""
        planner, self._interrupted = self._interrupted, None
        if planner is not None and spec.is_stopped:
            if self._running:
                await asyncio.wait(self._running)
            await self._plans.store(planner, spec)

    async def _run_until_done(self, spec: BatchSpec) -> None:
        """Run until all units have a result, or the spec changes."""
        records = self._records
        # Its program may have died in it.
        await retry_until_served(partial(finish_code_change, records))
        if spec.retried:
            await retry_until_served(partial(clear_failures, records, spec.retried))
        await retry_until_served(partial(finish_retry, records))
        selection = await retry_until_served(partial(records.scheduled, spec))
        self.blocked_reason = ""
        self._selection = selection
        if spec.max_failed:
            provenance = await retry_until_served(partial(Provenance.read, records))
            count = partial(provenance.count_stale, CodeVersion.of(spec), selection)
            self._earlier_failures = (await retry_until_served(count)).failures
        # Look again at the end: an older run may have reported a failure that was released since.
        while self._is_current(spec):
            pages = await retry_until_served(records.results.pages)
            missing = selection.without({page: each.recorded for page, each in pages.items()})
            self._failed = {}
            for page, bitmap in pages.items():
                self._count_failed(page, bitmap.failed)
            await self._summarizer.update(spec, selection, time.monotonic())
            if self._planner is None:
                await self._begin_planning(missing, spec)
            if (planner := self._planner) is None or not self._is_current(spec):
                return
            planner.replan(missing, spec.run_options)
            if planner.is_done:
                await self._plans.store(planner, spec)
                await self._put_throughput(Throughput(durations=self._durations))
                await self._timeline.record_end(spec, selection)
                return
            with self._rows.supervising(spec, selection, missing, self._retries):
                await self._dispatch_runs(planner, spec)

    async def _finish(self, spec: BatchSpec) -> None:
        """Carry out the last step, if one is due."""
        is_due = await retry_until_served(partial(self._records.rows.awaits_last_step, spec))
        if is_due and self._is_current(spec):
            self._drop_plan()
            await self._rows.finish(spec, partial(self._executor.finish, spec))

    async def _begin_planning(self, missing: dict[int, int], spec: BatchSpec) -> None:
        """Make a planner that knows what the last one has stored, unless there is no work."""
        if not missing:
            if numbers := await retry_until_served(self._records.runs.statuses):
                await retry_until_served(partial(self._records.runs.put_plans, {}, numbers))
            return
        last_number, plans = await self._plans.begin(), await self._plans.load(spec)
        if not self._has_planned:
            self._durations = (await retry_until_served(self._records.throughput)).durations
        self._retries = RetryTracker(time.monotonic())
        kind = StealingPlanner if spec.has_rows else TriagePlanner
        planner = kind(spec.run_options, slots=1, last_number=last_number, random=Random())
        lost = WorkerLost("it ended together with the job's coordinator")
        runs = planner.restore(plans, missing)
        planner.replan(missing, spec.run_options)
        for run in runs:
            await self._end_run(planner, run, None if self._has_planned else lost)
        if self._is_current(spec):
            self._planner, self._has_planned = planner, True
            self._rate_meter = RateMeter(time.monotonic())
            self._start(self._follow_statuses(planner))

    async def _dispatch_runs(self, planner: TriagePlanner, spec: BatchSpec) -> None:
        """Hand out runs until the plan has none left, or the spec changes."""
        while not planner.is_done:
            planner.slots = await self._executor.slots(spec)
            planner.has_single_calls = self._executor.has_single_calls
            if 0 < spec.max_failed <= self._failures and not spec.has_rows:
                error = await most_common_error(self._records, self._selection)
                await self._pause(spec, too_many_failures(spec, self._failures, error))
            elif (outage := planner.tracker.outage) and outage.reason_to_pause:
                await self._pause(spec, outage.reason_to_pause)
            if not self._is_current(spec):
                return
            now = time.monotonic()
            while now >= self._paused_until and (run := planner.next_run(now)):
                self._live.add(run, now)
                self._start(self._execute(planner, run, spec))
            self._replace_workers(planner)
            self._executor.ask_for(planner.missing_slots, spec)
            self._timeline.record_if_due(spec, self._selection)
            for run in self._live.take_silent(now):
                self._start(self._kill_if_silent(planner, run))
            if isinstance(planner, StealingPlanner):
                await self._rows.limit_runs(RunLimit(planner.run_limit, self._executor.draining))
            times = self._paused_until, planner.wake_at, self._live.silent_at
            await self._next_event(min([POLL_S, *(at - now for at in times if at and at > now)]))
            self._publish_throughput(planner)
            await self._summarizer.update_if_due(spec, self._selection, time.monotonic())

    def _replace_workers(self, planner: TriagePlanner) -> None:
        hopeless, name = planner.writers.take_hopeless(time.monotonic()), printable(self._spec.name)
        for each in (*planner.tracker.replacements, *hopeless.values()):
            log.warning("event=worker-replaced batch=%s reason=%s", name, printable(each.error))
            self._executor.replace(each)
        planner.tracker.replacements.clear()
        for number in hopeless:
            self._executor.kill(self._live.run(number))

    def _is_current(self, spec: BatchSpec) -> bool:
        return self._spec is spec and not self._is_deleted

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        self._wake.set()

    # --- one run ----------------------------------------------------------------------------------

    async def _execute(self, planner: TriagePlanner, run: Run, spec: BatchSpec) -> None:
        live = self._live
        try:
            await self._plans.store(planner, self._spec)
            try:
                report = await self._executor.execute(run, spec, alone=planner.has_suspects(run))
            except (WorkerDied, WorkerKilled) as end:
                await self._end_run(planner, run, end)
                await self._plans.store(planner, self._spec)
            else:
                self.blocked_reason, self._pause_s, self._failed_inits = "", MIN_BACKOFF_S, 0
                await self._take_report(planner, run, report)
        except JobDeleted:
            self._is_deleted = True
        except InitFailed as error:
            await self._count_failed_init(spec, error)
        except Exception as error:  # noqa: BLE001  a module is missing, or Ray has no such resource
            if self._spec is spec:  # otherwise the run was ended for that
                self._back_off(error)
        finally:  # nothing ran, unless the planner has heard of the end already
            planner.finished(run, NOTHING_RAN, time.monotonic())
            if live.remove(run):
                self._plans.ended.add(run.number)

    async def _take_report(self, planner: TriagePlanner, run: Run, report: RunReport) -> None:
        planner.track(run, report, time.monotonic())
        self._replace_workers(planner)  # before they get another run
        status, spec = None, self._spec
        if report.raised or report.took_s + report.overhead_s >= STATUS_S or self._live.knows(run):
            status = await self._read_status(planner, run)
        if status is not None:
            self._durations.merge(status.durations)
        elif report.executed:  # quickly, so the mean is good enough
            calls = -(-report.executed // spec.run_options.units_per_call)
            self._durations.add(report.took_s * spec.concurrency / calls, report.executed)
            if self._retries.is_succeeding or await self._has_success(run):
                self._retries.succeeded(time.monotonic())
        if spec.max_failed:
            await self._read_page(run.page)
        self._rate_meter.start(time.monotonic() - report.took_s - report.overhead_s)
        self._rate_meter.record(report.executed - report.raised.bit_count(), time.monotonic())
        planner.finished(run, report, time.monotonic())
        if report.raised:  # the next run may be a long delay away
            await self._plans.store(planner, spec)

    async def _end_run(self, planner: TriagePlanner, run: Run, end: Exception | None) -> None:
        """A run has ended without a report, by this error of `Executor`; None: it was stopped."""
        await self._read_status(planner, run)
        recorded = await self._read_page(run.page)
        if isinstance(end, WorkerDied):
            name = printable(self._spec.name)
            log.warning("event=worker-died batch=%s reason=%s", name, end)
            saved = await retry_until_served(partial(saved_in, self._records, run))
            count_retries(deaths := RetryCounts(), f"WorkerDied: {end}")
            self._retries.retried({}, deaths, time.monotonic())
            planner.died(run, recorded, WorkerDeath(str(end), end.cause, saved), time.monotonic())
        elif isinstance(end, WorkerKilled) and self._live.was_silent(run):
            cause = DeathCause.SHARED if end.is_shared else DeathCause.OVERDUE
            saved = 0  # `at_most` limits the whole attempt, unless the unit times its own calls
            if self._spec.has_rows:
                saved = await retry_until_served(partial(saved_in, self._records, run))
            death = WorkerDeath("it was silent", cause, saved)
            planner.died(run, recorded, death, time.monotonic())
        else:  # the status has the unit that was overdue, and the others are not to blame
            planner.finished(run, NOTHING_RAN._replace(recorded=recorded), time.monotonic())

    async def _has_success(self, run: Run) -> bool:
        """Whether a unit of the run has a result that is no failure."""
        bitmap = (await retry_until_served(partial(self._records.results.page, run.page))).bitmap
        return bool(run.units & bitmap.recorded & ~bitmap.failed)

    async def _read_page(self, page: int) -> int:
        """The units of a page with a result."""
        bitmap = (await retry_until_served(partial(self._records.results.page, page))).bitmap
        self._count_failed(page, bitmap.failed)
        return bitmap.recorded

    @property
    def _failures(self) -> int:
        """The units in which the present code has failed."""
        return sum(self._failed.values()) - self._earlier_failures

    def _count_failed(self, page: int, failed: int) -> None:
        self._failed[page] = (failed & self._selection.pages.get(page, 0)).bit_count()

    async def _pause(self, spec: BatchSpec, reason: str) -> None:
        await retry_until_served(partial(pause, self._records, spec, reason))
        while self._is_current(spec):
            await self._next_event(None)

    # --- statuses ---------------------------------------------------------------------------------

    async def _follow_statuses(self, planner: TriagePlanner) -> None:
        while True:
            try:
                await self._records.runs.follow_statuses(partial(self._take_status, planner))
            except RayconsError:  # the runs report it, too
                await asyncio.sleep(MIN_BACKOFF_S)

    async def _read_status(self, planner: TriagePlanner, run: Run) -> RunStatus | None:
        revision, status = await retry_until_served(partial(self._records.runs.status, run.number))
        if status is not None:
            planner.progressed(run, status, time.monotonic())
            self._take_status(planner, run.number, revision, status)
        return status

    def _take_status(
        self, planner: TriagePlanner, number: int, revision: int, status: RunStatus
    ) -> None:
        now, before = time.monotonic(), self._live.status(number)
        run = self._live.take_status(number, revision, status, now, self._spec.at_most_s)
        if run is None:
            if number not in self._live:  # its worker was late, or of an earlier planner
                self._plans.ended.add(number)
            return
        planner.progressed(run, status, now)
        self._retries.retried(before.retried, status.retried, now)
        if status.succeeded > before.succeeded:
            self._retries.succeeded(now)
        if status.is_stuck:
            self._executor.kill(run)
        elif not status.has_waiting:
            self._executor.has_begun(run)
        self._wake.set()

    async def _kill_if_silent(self, planner: TriagePlanner, run: Run) -> None:
        """Enforce `at_most` for a call that lets no other thread of its worker run."""
        asked_at, is_prompt = time.monotonic(), False
        with suppress(RayconsError):
            await self._records.runs.begin_planning()  # any write, as the worker could have made
            await self._read_status(planner, run)
            is_prompt = time.monotonic() - asked_at < PROMPT_S
        if not is_prompt:
            self._live.extend_deadline(run, time.monotonic())
        elif self._live.was_silent(run):
            self._executor.kill(run)

    # --- backoff and throughput -------------------------------------------------------------------

    async def _count_failed_init(self, spec: BatchSpec, error: InitFailed) -> None:
        if spec.code != self._spec.code or time.monotonic() < self._paused_until:
            return  # the runs that wait for an instance all fail with it
        self._back_off(error)
        self._failed_inits += 1
        if self._failed_inits >= INIT_TRIES:
            reason = f"{error}. Fix it and call map again"
            with suppress(RayconsError):  # the next failure tries again
                await pause(self._records, spec, reason, error.args[1])

    async def _wait_before_retry(self, error: Exception) -> None:
        """Wait for a while, or for another spec, because the work could not begin."""
        self._back_off(error)
        await self._put_throughput(Throughput(0.0, self.blocked_reason, self._durations))
        await self._next_event(max(self._paused_until - time.monotonic(), 0.0))

    def _back_off(self, error: Exception) -> None:
        """Hand out nothing for a while, because no unit can run."""
        now, reason = time.monotonic(), str(error).strip() or repr(error)
        if now >= self._paused_until:  # the other runs of this moment failed for the same reason
            log.warning("event=batch-waits batch=%s reason=%s", printable(self._spec.name), reason)
            self.blocked_reason = reason
            self._paused_until = now + self._pause_s
            self._pause_s = doubled(self._pause_s, MAX_BACKOFF_S)

    def _publish_throughput(self, planner: TriagePlanner) -> None:
        """Store the throughput from time to time, for those who ask for the progress."""
        now = time.monotonic()
        if now - self._told_at < POLL_S or (self._telling and not self._telling.done()):
            return
        self._told_at = now
        durations = self._live.with_durations(self._durations)
        retries, has_rows = self._retries, self._spec.has_rows
        busy_s = self._rows.busy_s(now) if has_rows else self._live.busy_s(now, time.time())
        throughput = Throughput(
            0.0 if retries.has_only_failed else self._rate_meter.units_per_s(now),
            self.blocked_reason or self._executor.shortage or planner.blocked_reason,
            durations,
            self._live.straggler(time.time(), straggler_age_s(durations)),
            self._live.unheard(self._executor.starts, now, time.time()),
            retries.groups(now),
            retries.stall(now, busy_s, self._live.limiter),
        )
        self._telling = asyncio.create_task(self._put_throughput(throughput))

    async def _put_throughput(self, throughput: Throughput) -> None:
        with suppress(RayconsError):  # the next one may succeed
            await self._records.put_throughput(throughput)

    async def _next_event(self, timeout_s: float | None) -> None:
        """Wait until a run ends or the spec changes."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._wake.wait()
        self._wake.clear()
