"""What a scheduler does besides for a batch with an `output`: sums its rows, and ends it.

The units report their rows. Their sums are the batch's progress, and decide about a pause. After
the last unit, a last step completes the output, and may send units back. It is repeated until its
end is stored, and again after each start or `retry`.
"""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial

from msgspec.structs import replace

from raycons.errors import BadArgument, FileDamaged, JobDeleted, RayconsError
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.retries import RetryTracker
from raycons.features.jobs.maps.failures import release_units
from raycons.features.jobs.maps.pauses import pause, too_many_failures
from raycons.features.jobs.maps.progress import RateMeter
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import Ending, RowTotals, UnitRows
from raycons.features.jobs.maps.storage.run_records import RunLimit
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec, RowCounts
from raycons.runtime.client.retrying import retry_until_served

EVERY_S = 0.5  # between two sums
# Without `max_failed`, a batch pauses if so many calls have failed, and no row has succeeded in any
# worker for so long after that.
FIRST_FAILURES, FIRST_FAILURES_S = 10, 5.0


class RowSums:
    """The sums of the selected units' rows under one spec, without clock and I/O."""

    def __init__(
        self, spec: BatchSpec, selection: UnitSelection, missing: Mapping[int, int]
    ) -> None:
        """`missing` has the sets of the units that are about to run, by page."""
        self._spec, self._selection, self._missing = spec, selection, missing
        self._tries = spec.tries
        self._units: dict[int, UnitRows] = {}
        self._done = self._failed = 0
        self._ended_units = self._ended_rows = 0
        self._failures = 0  # of the present code, since the last `retry`
        self._failed_calls = 0  # those of them in units whose function has failed
        self._error = ""
        self._failing_since = math.inf

    def take(self, unit: int, rows: UnitRows, now: float) -> None:
        """A unit has these rows now."""
        if unit not in self._selection:
            return
        if rows.tried_in != self._tries and self._missing.get(unit // PAGE, 0) >> unit % PAGE & 1:
            rows = replace(rows, failed=0, is_last=False)  # its next report has those that stay
        if unit in self._units:
            self._add(self._units[unit], -1)
        self._units[unit] = rows
        self._add(rows, 1)
        if self._failed_calls >= FIRST_FAILURES:
            self._failing_since = min(self._failing_since, now)

    def of(self, unit: int) -> UnitRows:
        """The rows that a unit has reported last."""
        return self._units.get(unit) or UnitRows(0, 0)

    def _add(self, rows: UnitRows, sign: int) -> None:
        self._done += sign * rows.done
        self._failed += sign * rows.failed
        self._ended_units += sign * rows.is_last
        self._ended_rows += sign * rows.is_last * (rows.done + rows.failed)
        if rows.tried_in == self._tries:
            self._failures += sign * rows.failed
            self._failed_calls += sign * rows.failed * bool(rows.error)
            self._error = self._error or rows.error

    @property
    def counts(self) -> RowCounts:
        """With the rows that were done before the batch had units for the others."""
        before = self._spec.rows
        done, total = before.done + max(self._done, self._spec.kept_rows), before.total
        if before.is_estimate and self._ended_units:
            total = before.done + self._ended_rows * self._selection.total // self._ended_units
        return RowCounts(done, self._failed, max(total, done + self._failed), before.is_estimate)

    def reason_to_pause(self, now: float) -> str:
        """Why the batch should not go on; "": it should."""
        limit = self._spec.max_failed
        if 0 < limit <= self._failures:
            return too_many_failures(self._spec, self._failures, self._most_common_error())
        if limit or self._done or now - self._failing_since < FIRST_FAILURES_S:
            return ""
        cause = "inputs" if self._error.startswith(FileDamaged.__name__) else "function"
        common = self._most_common_error()
        return (
            f"its first {self._failures:,} rows have all failed. Fix the {cause} and call "
            "map_batches again, call retry() if the cause was elsewhere, or set max_failed if only "
            f"these rows are bad.\n{self._error}"
            + ("" if common in self._error else f"\nThe most common error is {common}")
        )

    def _most_common_error(self) -> str:
        counts, examples = Counter[str](), dict[str, str]()
        for rows in self._units.values():
            for id, (error, count) in rows.failures.items() if rows.tried_in == self._tries else ():
                counts[examples.setdefault(id, error)] += count
        return max(counts, key=counts.__getitem__, default="")


class RowScheduler:
    """Looks after the rows and the last step of one batch."""

    def __init__(self, records: BatchRecords) -> None:
        self._records = records
        self._busy_since: dict[int, float] = {}  # when the oldest call of each unit has begun
        self._limit: RunLimit | None = None  # the stored one; None: unknown

    async def limit_runs(self, limit: RunLimit) -> None:
        """Tell the workers how many units each run may keep."""
        if limit != self._limit:
            self._limit = None
            with suppress(RayconsError):  # the next call tries again
                await self._records.runs.put_limit(limit)
                self._limit = limit

    def busy_s(self, now: float) -> float | None:
        """For how long the oldest call of the user's function has run; None: no call runs."""
        return now - min(self._busy_since.values()) if self._busy_since else None

    @contextmanager
    def supervising(
        self,
        spec: BatchSpec,
        selection: UnitSelection,
        missing: Mapping[int, int],
        retries: RetryTracker,
    ) -> Iterator[None]:
        """During the block, store the sums, and pause the batch if they say so."""
        new_sums = partial(RowSums, spec, selection, dict(missing))
        task = asyncio.create_task(self._keep_supervising(spec, new_sums, retries))
        try:
            yield
        finally:
            task.cancel()

    async def _keep_supervising(
        self, spec: BatchSpec, new_sums: Callable[[], RowSums], retries: RetryTracker
    ) -> None:
        while spec.has_rows:
            with suppress(RayconsError):  # the runs report it, too
                await self._supervise(spec, new_sums(), retries)
            await asyncio.sleep(EVERY_S)

    async def _supervise(self, spec: BatchSpec, sums: RowSums, retries: RetryTracker) -> None:
        def take(unit: int, rows: UnitRows) -> None:
            now, before = time.monotonic(), sums.of(unit)
            sums.take(unit, rows, now)
            if rows.run_s is not None:
                rate.start(now - rows.run_s)
            retries.retried(before.retried if before.run == rows.run else {}, rows.retried, now)
            if rows.done > before.done:
                retries.succeeded(now)
            self._busy_since.pop(unit, None)
            if rows.busy_s is not None:
                self._busy_since[unit] = now - rows.busy_s

        records, self._busy_since = self._records, {}
        revision, counted = await records.rows.all()
        for unit, rows in counted.items():
            sums.take(unit, rows, time.monotonic())
        following = asyncio.create_task(records.rows.follow(revision, take))
        rate, done, stored = RateMeter(time.monotonic()), sums.counts.done, None
        try:
            while not following.done():
                now, counts = time.monotonic(), sums.counts
                if counts.done > done:  # rows that are repeated after a death count once
                    rate.record(counts.done - done, now)
                    done = counts.done
                totals, reason = RowTotals(counts, rate.units_per_s(now)), sums.reason_to_pause(now)
                if totals != stored:
                    await records.rows.put_totals(spec, stored := totals)
                if reason:
                    await pause(records, spec, reason)
                await asyncio.sleep(EVERY_S)
            following.result()
        finally:
            following.cancel()

    async def finish(self, spec: BatchSpec, last_step: Callable[[], Awaitable[Ending]]) -> None:
        """Carry out the last step, and store what follows from it. Raises what keeps it."""
        records = self._records
        try:
            done, failed, again = await last_step()
        except JobDeleted:
            raise
        except BadArgument as error:  # no further try would mend it
            await retry_until_served(partial(pause, records, spec, str(error)))
            return
        if again:
            await retry_until_served(partial(release_units, records, again))
        else:
            totals = RowTotals(RowCounts(done, failed, done + failed), has_ended=True)
            await retry_until_served(partial(records.rows.put_totals, spec, totals))
