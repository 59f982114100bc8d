"""The results of a batch, for a loop that waits for them."""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Literal

from raycons.errors import JobDeleted, RayconsError
from raycons.features.jobs.maps.bar import ProgressBar
from raycons.features.jobs.maps.core.execution import UnitResult
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.reading import ResultReader
from raycons.features.jobs.maps.storage.outcomes import decode_failure, unreadable_result
from raycons.features.jobs.maps.storage.records import (
    BatchRecords,
    inline_value,
    inlined_value,
    is_inlined,
)
from raycons.features.jobs.maps.waiting import Waiter
from raycons.runtime.client import long_waits
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.arrays import RowLoader
from raycons.runtime.serialization.pickles import loads

REASON_S = 0.5  # after a timeout, to ask why the job is blocked

Errors = Literal["raise", "return"]


class Results[R](AsyncIterator[R]):
    """The results of a batch. After the exception of a unit, the next result follows."""

    def __init__(
        self,
        reading: ResultReader,
        records: BatchRecords,
        errors: Errors,
        bar: ProgressBar,
        progress: Callable[[], Awaitable[Progress]],
        timeout_s: float | None = None,
        waiter: Waiter | None = None,
    ) -> None:
        """`timeout_s` limits each wait for a result."""
        self._waiter = waiter
        self._timeout_s = timeout_s
        self.bar = bar
        self._reading = reading
        self._records = records
        self._raises = errors == "raise"
        self._progress = progress
        self._results: deque[tuple[int, UnitResult]] = deque()  # that were read, by unit
        self._fetching: asyncio.Task[None] | None = None
        self._rows = RowLoader(inline_value(b""))

    async def __anext__(self) -> R:
        if not self.is_ready:
            with self.bar:
                since = time.monotonic()
                while progress := await self.wait(since):
                    self.bar.show(progress)
        if self.is_ready:
            return self.take()
        if self.bar.was_shown:
            self.bar.end(await self.last_progress())
        raise StopAsyncIteration

    @property
    def is_ready(self) -> bool:
        """Whether `take` has the next result."""
        return bool(self._results) and is_inlined(self._results[0][1].data)

    async def wait(self, since: float) -> Progress | None:
        """Wait for the next result, or the end. Returns the progress if the bar is due before.

        Raises TimeoutError if the caller, who has waited `since` then, has no more time.
        """
        async with time_limit(
            self._timeout_s, since, "its next result", self._progress, self._waiter
        ):
            return await self._wait()

    async def _wait(self) -> Progress | None:
        if self.bar.due_at is None:
            await self._fetch()
            return None
        # The fetch goes on meanwhile: it may take longer than the time between two looks.
        fetching = self._fetching = self._fetching or asyncio.create_task(self._fetch())
        try:
            left_s = self.bar.due_at - time.monotonic()
            if left_s <= 0 or not (await asyncio.wait([fetching], timeout=left_s))[0]:
                return await self.progress()
        except BaseException:
            self._fetching = None
            if not fetching.cancel() and not fetching.cancelled():
                fetching.exception()  # the next fetch raises it again
            raise
        self._fetching = None
        fetching.result()
        return None

    async def progress(self) -> Progress:
        """The progress of the batch, as soon as the cluster answers."""
        return await retry_until_served(self._progress)

    async def last_progress(self) -> Progress:
        """The progress after the last result."""
        async with time_limit(
            self._timeout_s, time.monotonic(), "its final progress", self._progress
        ):
            return await self.progress()

    def take(self) -> R:
        """The next result; raises what the unit raised, unless the user wants it as a result."""
        unit, result = self._results.popleft()
        if result.failed:
            error = decode_failure(inlined_value(result.data) or b"")
        else:
            try:
                if result.data.startswith(self._rows.start):
                    return self._rows.load(result.data)  # type: ignore[no-any-return]
                return loads(inlined_value(result.data) or b"")  # type: ignore[no-any-return]
            except Exception as cause:  # noqa: BLE001  a module is missing, or a user's class raises
                error = unreadable_result(
                    self._reading.position_of(unit), self._reading.name, cause
                )
        if self._raises:
            raise error
        return error  # type: ignore[return-value]

    async def _fetch(self) -> None:
        if not self._results:
            self._results.extend(await retry_until_served(self._reading.next))
            if self._waiter is not None and self._reading.is_finished:
                self._waiter.end()
                self._waiter = None
        while self._results and not is_inlined(self._results[0][1].data):
            unit, result = self._results[0]
            try:
                data = await retry_until_served(partial(self._records.get_large, result.data))
                self._results[0] = unit, UnitResult(inline_value(data), result.failed)
            except JobDeleted:  # the batch, or only this result: another program has it run again
                present = await retry_until_served(partial(self._reading.next_result_of, unit))
                if present == result:
                    raise
                self._results[0] = unit, present


@asynccontextmanager
async def time_limit(
    timeout_s: float | None,
    since: float,
    what: str,
    progress: Callable[[], Awaitable[Progress]],
    waiter: Waiter | None = None,
) -> AsyncIterator[None]:
    """Raise TimeoutError, as `concurrent.futures` does, if a batch keeps a program waiting.

    The error says why the batch is blocked, if its `progress` has a reason. The `waiter` hears of
    the wait, and of its interruption.
    """
    try:
        async with asyncio.timeout(timeout_s and since + timeout_s - time.monotonic()) as limit:
            if waiter is not None:
                await waiter.begin()
            with long_waits.awaiting():
                yield
    except asyncio.CancelledError:
        if waiter is not None:
            waiter.interrupted()
        raise
    except TimeoutError:
        if not limit.expired():
            raise
        waiting, reason = f"waiting for {what} took over {timeout_s:g} s", ""
        with suppress(RayconsError, TimeoutError):
            reason = (await asyncio.wait_for(progress(), REASON_S)).trouble
        if reason:
            raise TimeoutError(f"the job is blocked, and {waiting}: {reason}") from None
        raise TimeoutError(f"the job keeps running, but {waiting}") from None
