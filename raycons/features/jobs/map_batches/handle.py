"""A job over files, for asyncio.

job = await cluster.map_batches("embed", Embedder, "in/*.parquet", output="out")
await job.watch()
"""

from __future__ import annotations

import asyncio
import pickle
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from raycons.errors import BadArgument, OutputUnreachable, RowsFailed
from raycons.features.jobs.input_files.tables.formats import require_pyarrow
from raycons.features.jobs.map_batches.core.format import FailedRow
from raycons.features.jobs.maps.errors import first_errors
from raycons.features.jobs.maps.failures import retry_some, units_at
from raycons.features.jobs.maps.handle import AsyncJob, retry_until_timeout
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.results import time_limit
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.tables.methods import require_pandas
from raycons.runtime.client.paging import checked_group, listing_limit
from raycons.util import thread_locks
from raycons.util.error_groups import ErrorGroup, group_id, grouped

if TYPE_CHECKING:
    from raycons.features.jobs.map_batches.exporting import Results
    from raycons.features.jobs.maps.tables.building import Counts
    from raycons.features.jobs.maps.tables.destinations import Destination


class AsyncFileJob(AsyncJob[None]):
    """A job over files, as returned by `cluster.map_batches`. It writes its results to `output`.

    Progress is counted in input rows, while `running`, `durations` and `errors` describe shards.
    `delete` keeps the output files, and rerunning `map_batches` reuses them.
    """

    @property
    def output(self) -> str:
        """The absolute path or URL of the output folder."""
        return self._spec.output

    def __aiter__(self) -> NoReturn:
        raise no_results(self.name, self.output)

    async def watch(self, *, timeout: float | None = None) -> Progress:
        """Show a progress bar until the output is complete, and return the final progress.

        Outside a terminal or notebook, print progress lines to standard error instead.

        Raises:
            RowsFailed: some rows failed, and the rest were written. `errors="return"` disables it.
            JobCancelled: the job was cancelled.
            JobPaused: the job is paused; the message says why.
            JobDeleted: the job was deleted.
            TimeoutError: the job did not finish within `timeout` seconds. It is not cancelled.
        """
        timeout = self._reader.timeout_s if timeout is None else timeout
        return await self._checked(await super().watch(timeout=timeout))

    async def to_pandas(self, *, wait: bool = True, timeout: float | None = None) -> Any:
        """Return the output rows as a DataFrame, in input order.

        Args:
            wait: whether to wait for the job to finish. If False, the table contains only the rows
                of finished shards.
            timeout: the seconds allowed for waiting and reading the results, or None for no limit.

        Raises:
            RowsFailed: some rows failed. Use `errors="return"` or `wait=False` to get the rest.
            OutputUnreachable: this host cannot access the output.
            JobCancelled, JobPaused: the job has stopped. Use `wait=False` for partial results.
            TimeoutError: the timeout expired. The job is not cancelled.
        """
        require_pandas()
        return await self._read_results(lambda results: results.to_pandas(), wait, timeout)

    async def _export(self, to: Destination, wait: bool, timeout_s: float | None) -> Counts:
        from raycons.features.jobs.maps.tables.building import Counts

        (await asyncio.to_thread(to.scratch)).close()  # so a wrong path shows before the wait
        rows = await self._read_results(lambda results: results.export(to), wait, timeout_s)
        return Counts(rows, 0, 0, rows)

    async def _read_results[T](
        self, use: Callable[[Results], T], wait: bool, timeout_s: float | None
    ) -> T:
        require_pyarrow()
        from raycons.features.jobs.map_batches.exporting import read_results
        from raycons.features.jobs.maps.tables.building import Request, off_the_loop

        def check() -> None:
            if abandoned.is_set():
                raise TimeoutError

        request = Request.checked(partial(self._source, wait=wait), self._progress, wait, timeout_s)
        abandoned = thread_locks.Event()
        try:
            async with time_limit(
                request.timeout_s, time.monotonic(), "its table", request.progress
            ):
                await request.source()
                done = (await self._checked(await self.progress())).done if wait else 0
                return await off_the_loop(partial(read_results, self.output, done, check, use))
        finally:
            abandoned.set()

    async def failed(  # type: ignore[override]
        self,
        limit: int = 0,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> list[FailedRow]:
        """Return the failed rows in input order, read from the footers of the output files.

        Args:
            limit: the maximum number of rows to return, or 0 for all.
            group: return only the rows in this group from `error_groups`.
            timeout: the seconds to wait for the cluster.

        Raises:
            OutputUnreachable: this host cannot access the output. `progress` can still count the
                failed rows.
        """
        id, most = checked_group(group), listing_limit(limit) or None
        rows = await self._failed_rows(timeout)
        return [each for each in rows if id is None or group_id(each.error) == id][:most]

    async def error_groups(
        self, limit: int = 0, *, timeout: float | None = None
    ) -> list[ErrorGroup]:
        """Group the failed rows by error, largest group first.

        `limit` is the maximum number of groups, or 0 for all.
        """
        most, rows = listing_limit(limit) or None, await self._failed_rows(timeout)
        return grouped((each.error, each.traceback) for each in rows)[:most]

    async def _failed_rows(self, timeout: float | None) -> list[FailedRow]:
        require_pyarrow()
        from raycons.features.jobs.map_batches.failures import list_failed_rows
        from raycons.features.jobs.map_batches.running.last_step import unit_ends

        _, spec = await retry_until_timeout(self._records.read_spec, timeout)
        progress = await self.progress(timeout=timeout)
        if not spec.last_step or (progress.finished and not progress.failed):
            return []
        units = await retry_until_timeout(partial(unit_ends, self._records), timeout)
        ends = {name: end for name, (_, end) in units.items()}
        id = pickle.loads(spec.last_step).id
        rows = await asyncio.to_thread(list_failed_rows, self.output, id, ends)
        if progress.finished and not rows and any(end.has_failed_rows for end in ends.values()):
            raise OutputUnreachable(
                f"job {self.name!r} has failed rows, but their files in {self.output} are gone: "
                "call map_batches again"
            )
        return rows

    async def retry(
        self,
        units: object = None,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Retry the failed rows and return their number. This also resumes a cancelled job.

        Pass a `group` from `error_groups` to retry only its rows; like `failed`, this reads the
        output. `units` must be None, because rows cannot be retried individually.
        """
        if units is not None:
            raise BadArgument("a job over files retries all failed rows, or those of a group")
        if group is not None:
            return await super().retry(group=group, timeout=timeout)
        failed = (await self.progress(timeout=timeout)).failed
        await super().retry(timeout=timeout)
        return failed

    async def purge(self) -> int:
        """Delete the old results in the output's `_replaced` folder, and return the bytes freed.

        Otherwise, the first run after seven days deletes them. Current results are not affected.

        Raises:
            OutputUnreachable: this host cannot access the output.
        """
        require_pyarrow()
        from raycons.features.jobs.map_batches.core.replaced import purge
        from raycons.features.jobs.map_batches.output import open_output

        return await asyncio.to_thread(lambda: purge(open_output(self.output)))

    async def _retry(self, units: object = None, group: str | None = None) -> int:
        if group is None:
            return await super()._retry()
        require_pyarrow()
        from raycons.features.jobs.map_batches.failures import first_failed_rows

        records, selection = self._records, await self._selection()
        rows = await asyncio.to_thread(first_failed_rows, self.output, None)
        count, shards = sum(group_id(each.error) == group for each in rows), []
        for each in await first_errors(records, selection, selection.total):
            if each.error.startswith(f"{RowsFailed.__name__}:"):
                shards.append(each)  # it ends at once if it has no row of the group
            elif group_id(each.error) == group:
                shards.append(each)
                count += 1

        async def release() -> int:
            revision = await records.revision()
            await records.update_spec(lambda now: now.retrying_group(group, revision))
            await retry_some(records, units_at(selection, shards))
            return count

        return await self._resume(release) if count else 0

    async def _checked(self, end: Progress) -> Progress:
        if not end.failed or self._reader.errors == "return":
            return end
        error = RowsFailed(
            f"{end.failed:,} of {end.total:,} rows of job {self.name!r} failed, and the others "
            f"are in {self.output}. To list the failed rows, call failed() or read the _failed "
            "subfolder. To recompute only those, fix the function and run the job again, or call "
            "retry()"
        )
        with suppress(OutputUnreachable):
            for first in (await self.failed())[:1]:
                where = first.file if first.number is None else f"{first.file}:{first.number}"
                error.add_note(f"\nThe first is {where}:\n{first.traceback or first.error}")
        raise error

    async def _selection(self) -> UnitSelection:
        # Each run selects only the shards that are left, and all runs are one job.
        _, spec = await self._records.read_spec()
        if spec.last_step != self._spec.last_step:
            self._spec, self._selected = await self._records.read_full_spec(), None
            self.total = self._spec.total
        return await super()._selection()


def no_results(name: str, output: str) -> BadArgument:
    """The error for a loop over a job."""
    return BadArgument(
        f"the results of job {name!r} are files: call watch() and read {output}, or call "
        "to_pandas()"
    )


def class_for(spec: BatchSpec) -> type[AsyncJob[Any]]:
    """The class of the handles of a batch."""
    return AsyncFileJob if spec.output else AsyncJob
