"""Batches: parallel maps that go on without their program.

    batch = await cluster.map("embed", embed, pages)
    async for result in batch: ...

`raycons.features.jobs.maps` has the parts that work without Ray.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.arguments import check_choice, check_seconds
from raycons.errors import BadArgument, JobCancelled, OutcomeUnknown, RayconsError, Unavailable
from raycons.features.jobs.maps.bar import ProgressBar, find_display
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.errors import (
    UnitError,
    error_groups,
    failed_units,
    first_errors,
    position_after,
)
from raycons.features.jobs.maps.failures import (
    failed_among,
    list_failures,
    retry_failures,
    retry_some,
    units_at,
)
from raycons.features.jobs.maps.polling import ProgressPoller
from raycons.features.jobs.maps.progress import Progress, progress_of
from raycons.features.jobs.maps.publishing import runs_elsewhere
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader
from raycons.features.jobs.maps.results import Errors, Results
from raycons.features.jobs.maps.running.coordinator import (
    ensure_coordinator,
    ensure_job_coordinator,
)
from raycons.features.jobs.maps.running.jobs import this_job
from raycons.features.jobs.maps.running_units import RunningUnit, running_units
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.outcomes import decode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.tables.items import Items
from raycons.features.jobs.maps.tables.methods import (
    BaseJob,
    check_has_results,
    export_file,
    parquet_file,
    require_pandas,
)
from raycons.features.jobs.maps.waiting import Waiter
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.notebooks import display_later
from raycons.runtime.client.paging import checked_group, listing_limit, page_limit
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.deadline import with_deadline
from raycons.runtime.serialization.unreadable import decode_or_unreadable
from raycons.util.error_groups import ErrorGroup
from raycons.util.formatting import DISPLAY_S, html_table

if TYPE_CHECKING:
    from raycons.features.jobs.maps.tables.building import Counts, Request, Source
    from raycons.features.jobs.maps.tables.destinations import Destination


class ResultOptions(NamedTuple):
    """How a program wants the results; see `cluster.map`."""

    ordered: bool = True
    errors: Errors = "raise"
    bar: bool = True
    timeout_s: float | None = None

    def checked(self) -> ResultOptions:
        """Itself, with a timeout that is a float; raises BadArgument if it is invalid."""
        check_choice("errors", self.errors, ("raise", "return"))
        if self.timeout_s is None:
            return self
        return self._replace(timeout_s=check_seconds("timeout", self.timeout_s))


class FailedUnit(NamedTuple):
    """A unit that failed on every attempt."""

    number: int  # in the order of the inputs, from 0
    input: Any  # an `Unreadable` if this program lacks its class
    error: BaseException


class AsyncJob[R](BaseJob):
    """A parallel map that keeps running after its program exits.

    `cluster.map` and `cluster.job` return it. Iterate over it to get the results. Iteration raises
    JobCancelled, JobPaused or JobDeleted if the next result will not arrive.

    Unless noted otherwise, a method's `timeout` is the number of seconds to wait for the cluster.
    With None, the client's default timeout applies to each request.
    """

    holder: object = None  # the handle, which would close the client if nothing referred to it

    def __init__(
        self,
        client: AsyncClient,
        cluster: str,
        id: str,
        spec: BatchSpec,
        reader: ResultOptions,
    ) -> None:
        self.name = spec.name
        self.total = spec.total
        self._client = client
        self._cluster = cluster
        self._records = BatchRecords(client, id)
        self._spec = spec
        self._reader = reader
        self._selected: UnitSelection | None = None
        self._waiter = Waiter(client, cluster, id, spec)

    def _ipython_display_(self) -> None:
        display_later(self, self._html_table)

    async def _html_table(self) -> str:
        now = await self.progress(timeout=DISPLAY_S)
        note = "cancelled" if now.cancelled else now.trouble
        left = f"{now.left_s:,.0f} s" if now.left_s else ""
        table = html_table(
            f"job {self.name!r}{note and ': '}{note}",
            ("done", "failed", "total", "per second", "time left"),
            [(now.done, now.failed, now.total, f"{now.per_second:,.1f}", left)],
        )
        return table if now.output else table + await self._first_rows()

    def __aiter__(self) -> Results[R]:
        return self._results(Results)

    def items(self) -> AsyncIterator[tuple[Any, R]]:
        """Iterate over pairs of an input and its result."""
        return self._items()

    def _items(self) -> Results[Any]:
        check_has_results(self._spec)
        return self._results(Items)

    def _results(self, kind: type[Results[Any]]) -> Results[Any]:
        ordered, errors, has_bar, timeout_s = self._reader
        reading = (OrderedReader if ordered else AsCompletedReader)(self._records, self._spec)
        bar = ProgressBar(self.name, find_display() if has_bar else None)
        reading.on_spec = self._waiter.follow
        return kind(reading, self._records, errors, bar, self.progress, timeout_s, self._waiter)

    async def to_pandas(self, *, wait: bool = True, timeout: float | None = None) -> Any:
        """Return a DataFrame with one row per input, in input order, including failed inputs.

        The columns are `key`, `input`, `result`, `error` and `version`. Inputs and results that are
        dicts, dataclasses, named tuples or pydantic models are expanded into one column per field.

        Args:
            wait: whether to wait for the job to finish. If False, the table contains only the
                finished units, indexed by their positions in the inputs.
            timeout: the seconds allowed for waiting and reading the results, or None for no limit.

        Raises:
            JobCancelled, JobPaused: the job has stopped. Use `wait=False` for partial results.
            TimeoutError: the timeout expired. The job is not cancelled.
        """
        from raycons.features.jobs.maps.tables.building import to_frame

        request = self._request(wait, timeout)
        require_pandas()
        return await to_frame(request)

    async def export(
        self, path: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        """Write the table from `to_pandas` to one file, and return its absolute path or URL.

        Rows are streamed in input order, so the table does not have to fit in memory. The file is
        written atomically, and replaces any existing one.

        Args:
            path: a local path or a bucket URL that ends in `.parquet`, `.jsonl` or `.csv`.
            wait: see `to_pandas`.
            timeout: see `to_pandas`.

        Raises:
            BadArgument: the next run of the job would read the file as an input.
            OutputUnreachable: the file cannot be written.
        """
        destination = export_file(path, self._spec)
        await self._export(destination, wait, timeout)
        return destination.url

    async def write_parquet(
        self, folder: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        """Write the table from `to_pandas` to `NAME.parquet`, and return the file's path or URL.

        Only a few MB of rows are held in memory. The file is written atomically, and replaces any
        earlier one from this job. A column with mixed types is converted to text.

        Args:
            folder: a local path, or a URL such as `s3://bucket/results`.
            wait: see `to_pandas`.
            timeout: see `to_pandas`.

        Raises:
            BadArgument: the next run of the job would read the file as an input.
            OutputUnreachable: the file cannot be written.
        """
        destination = parquet_file(folder, self._spec)
        await self._export(destination, wait, timeout)
        return destination.url

    async def progress(self, *, timeout: float | None = None) -> Progress:
        """Return the numbers of done and failed units, the current rate and the time left.

        Raises:
            JobDeleted: the job was deleted.
        """
        return await retry_until_timeout(self._progress, timeout)

    async def watch(self, *, timeout: float | None = None) -> Progress:
        """Show a progress bar until the job finishes, and return its final progress.

        Outside a terminal or notebook, print progress lines to standard error instead.

        Raises:
            JobCancelled: the job was cancelled.
            JobPaused: the job is paused; the message says why.
            JobDeleted: the job was deleted.
            BadArgument: the job was restarted with different inputs.
            TimeoutError: the job did not finish within `timeout` seconds. It is not cancelled.
        """
        watching = ProgressPoller(self, timeout)
        with watching.bar as bar:
            while not (progress := await watching.poll()).finished:
                bar.show(progress)
            bar.end(progress)
        return progress

    async def failed(
        self,
        limit: int = 0,
        *,
        after: FailedUnit | UnitError | int | None = None,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> list[FailedUnit]:
        """Return the failed units, in input order.

        Args:
            limit: the maximum number of units to return, or 0 for all.
            after: start after this unit or unit number.
            group: return only the units in this group from `error_groups`.
            timeout: the seconds to wait for the cluster.
        """
        chosen = checked_group(group), listing_limit(limit), position_after(after)
        return await retry_until_timeout(partial(self._failed, *chosen), timeout)

    async def errors(
        self,
        limit: int = 100,
        *,
        after: FailedUnit | UnitError | int | None = None,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> list[UnitError]:
        """Like `failed`, but return up to 200 errors as text, without unpickling anything."""
        chosen = page_limit(limit), checked_group(group), position_after(after)
        return await self._read(first_errors, chosen, timeout)

    async def error_groups(
        self, limit: int = 0, *, timeout: float | None = None
    ) -> list[ErrorGroup]:
        """Group the failed units by error, largest group first, without unpickling anything.

        `limit` is the maximum number of groups, or 0 for all. Once there are 50 groups, new errors
        are grouped more coarsely, by their class and first word.
        """
        return await self._read(error_groups, (listing_limit(limit) or None,), timeout)

    async def running(
        self,
        limit: int = 0,
        *,
        load: Callable[[bytes], Any] | None = None,
        timeout: float | None = None,
    ) -> list[RunningUnit]:
        """Return the running units, oldest first. Units under a second old may be missing.

        Args:
            limit: the maximum number of units to return (up to 200), or 0 for all.
            load: a function that converts each pickled input to the value to report. It gets b""
                for a large input that is stored in parts. By default, inputs are fetched and
                unpickled.
            timeout: the seconds to wait for the cluster.
        """
        read = partial(self._running, load, page_limit(limit) or None)
        return await retry_until_timeout(read, timeout)

    async def durations(self, *, timeout: float | None = None) -> Durations:
        """Return a histogram of how long finished attempts took. It may be a few seconds old."""
        return (await retry_until_timeout(self._records.throughput, timeout)).durations

    async def retry(
        self,
        units: Iterable[FailedUnit | UnitError | int] | int | None = None,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Retry the failed units and return their number. This also resumes a cancelled job.

        Args:
            units: retry only these units, given as numbers or as items from `failed`.
            group: retry only the units in this group from `error_groups`.
            timeout: the seconds to wait for the cluster.

        If none of the selected units has failed, nothing changes. The remaining failures still
        count toward `max_failed`, so a job that hit this limit may pause again immediately.

        Raises JobCancelled for `units` or a `group` of a cancelled job.
        """
        if units is not None and group is not None:
            raise BadArgument("pass either units or a group")
        if isinstance(units, Iterator):  # the call may be repeated
            units = await in_calling_thread(list, units)
        retry = partial(self._retry, units, checked_group(group))
        if units is not None or group is not None:
            _, spec = await retry_until_timeout(self._records.read_spec, timeout)
            if spec.is_cancelled:
                raise JobCancelled(
                    f"job {self.name!r} was cancelled, and cannot run only some units: to resume "
                    "all of it, retry without units or a group"
                )
        count = await retry_until_timeout(retry, timeout, OutcomeUnknown)
        await ensure_coordinator(self._client, self._cluster)
        return count

    async def cancel(self, *, timeout: float | None = None) -> None:
        """Stop the job and keep its results. Call `retry` or rerun `map` to resume it."""
        cancel = partial(self._records.set_in_spec, is_cancelled=True)
        await retry_until_timeout(cancel, timeout, OutcomeUnknown)

    async def delete(self, *, timeout: float | None = None) -> bool:
        """Delete the job and its results. Return whether it existed."""
        delete = partial(BatchCatalog(self._client).delete, self.name, self._records.id)
        existed = await retry_until_timeout(delete, timeout, OutcomeUnknown)
        self._waiter.end()
        return existed

    async def _progress(self) -> Progress:
        selection = await self._selection()
        return await progress_of(self._records, selection, is_reading=self._spec.is_open)

    async def _source(self, *, wait: bool) -> Source:
        from raycons.features.jobs.maps.tables.building import Source

        if wait:
            waiting = ProgressPoller(self, None, is_incidental=True)
            with waiting.bar:
                while waiting.show(await waiting.poll()):
                    pass
        else:
            await self._records.read_spec()  # it raises if no member answers; the reader would wait
        selection = await self._selection()
        return Source(self._records, self._spec, selection)

    async def _first_rows(self) -> str:
        from raycons.features.jobs.maps.tables.building import first_rows_as_html

        with suppress(RayconsError, TimeoutError):
            async with asyncio.timeout(DISPLAY_S):
                return await first_rows_as_html(await self._source(wait=False))
        return ""

    async def _export(self, to: Destination, wait: bool, timeout_s: float | None) -> Counts:
        from raycons.features.jobs.maps.tables.building import to_file

        return await to_file(self._request(wait, timeout_s), to)

    def _request(self, wait: bool, timeout_s: float | None) -> Request:
        from raycons.features.jobs.maps.tables.building import Request

        check_has_results(self._spec)
        return Request.checked(partial(self._source, wait=wait), self._progress, wait, timeout_s)

    async def _read[T](
        self, read: Callable[..., Awaitable[T]], arguments: tuple[Any, ...], timeout_s: float | None
    ) -> T:
        async def once() -> T:
            return await read(self._records, await self._selection(), *arguments)

        return await retry_until_timeout(once, timeout_s)

    async def _failed(self, group: str | None, limit: int, start: int) -> list[FailedUnit]:
        found, selection, among = [], await self._selection(), None
        if group or limit or start:
            among = await failed_units(self._records, selection, group, limit, start)
        for position, unit, result in await list_failures(self._records, selection, among):
            (packed,) = await self._records.inputs.between(unit, unit + 1)
            value = await self._records.unpack(packed)
            found.append((position, value, await self._records.unpack(result.data)))
        decoded = (
            FailedUnit(position, decode_or_unreadable(value), decode_failure(error))
            for position, value, error in found
        )
        return await in_calling_thread(list, decoded)

    async def _running(
        self, load: Callable[[bytes], Any] | None, limit: int | None
    ) -> list[RunningUnit]:
        selection, decode = await self._selection(), load or decode_or_unreadable
        found = await running_units(self._records, selection, limit, skips_long=load is not None)
        return await in_calling_thread(list, (it._replace(input=decode(it.input)) for it in found))

    async def _retry(self, units: object = None, group: str | None = None) -> int:
        records, selection = self._records, await self._selection()
        if units is None and group is None:
            return await self._resume(partial(retry_failures, records, selection))
        if group is None:
            chosen = await in_calling_thread(units_at, selection, units)
        else:
            chosen = await failed_units(records, selection, group)
        failed = await failed_among(records, chosen)
        return await self._resume(partial(retry_some, records, failed)) if failed else 0

    async def _resume(self, release: Callable[[], Awaitable[int]]) -> int:
        """Have the units run that `release` frees, and all others without a result."""
        await self._move_to_this_job()
        await self._waiter.begin()
        count = await release()
        await self._records.set_in_spec(is_cancelled=False, paused="")
        return count

    async def _move_to_this_job(self) -> None:
        """Have the next units run in this program's Ray job, if their own has no coordinator."""
        _, spec = await self._records.read_spec()
        if "ray" in sys.modules and not await runs_elsewhere(self._records, spec, this_job()):
            if job := await ensure_job_coordinator(self._client, self._cluster, spec.job):
                await self._records.set_in_spec(job=job)

    async def _selection(self) -> UnitSelection:
        if self._spec.is_open:  # another program reads the inputs
            self._spec, self._selected = await self._records.read_full_spec(), None
            self.total = self._spec.total
        if self._selected is None:
            self._selected = await self._records.shared_selection(self._spec)
        return self._selected


async def retry_until_timeout[T](
    call: Callable[[], Awaitable[T]],
    timeout_s: float | None,
    error: type[RayconsError] = Unavailable,
) -> T:
    """Repeat `call` until the cluster answers or the time is over; None: call it once."""
    if timeout_s is None:
        return await call()
    async with with_deadline(timeout_s, "the cluster did not respond: try again", error):
        return await retry_until_served(call)
