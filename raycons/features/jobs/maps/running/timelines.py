"""Records the timeline of a batch while it runs, so that a chart has its history at once.

The scheduler reads the progress every few seconds, and stores the differences. A batch that ends
before the second reading has no timeline.
"""

import asyncio
import math
import time
from contextlib import suppress
from typing import NamedTuple

from raycons.errors import RayconsError
from raycons.features.jobs.maps.core.timeline import Timeline
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec

EVERY_S = 2.0
MAX_EVERY_S = 30.0  # a long timeline has long steps, and is stored less often


class _Counts(NamedTuple):
    at: float
    basis: tuple[object, ...]  # if this changes, the counts have changed without any unit's end
    done: int
    failed: int


class TimelineRecorder:
    """Keeps the stored timeline of a batch up to date, for its scheduler."""

    def __init__(self, records: BatchRecords) -> None:
        self._records = records
        self._timeline: Timeline | None = None  # None: it was not read yet
        self._counts: _Counts | None = None
        self._due_at = -math.inf
        self._task: asyncio.Task[None] | None = None

    def record_if_due(self, spec: BatchSpec, selection: UnitSelection) -> None:
        """Add a point in the background, unless that was done lately."""
        now = time.monotonic()
        if now >= self._due_at and (self._task is None or self._task.done()):
            step_s = (self._timeline or Timeline()).step_ms / 1000
            self._due_at = now + min(max(step_s / 4, EVERY_S), MAX_EVERY_S)
            self._task = asyncio.create_task(self._record(spec, selection))

    async def record_end(self, spec: BatchSpec, selection: UnitSelection) -> None:
        """Add the last point, because all units have ended."""
        if self._timeline is not None and self._task is not None and not spec.is_growing:
            await asyncio.wait([self._task])
            await self._record(spec, selection)

    def stop(self) -> None:
        """No unit runs. The time until the next one does is left out."""
        if self._task is not None:
            self._task.cancel()
        self._task, self._counts, self._due_at = None, None, -math.inf

    async def _record(self, spec: BatchSpec, selection: UnitSelection) -> None:
        with suppress(RayconsError):  # the next point includes these units
            progress = await progress_of(self._records, selection)
            basis = spec.round, b"" if spec.is_open else spec.selection
            now = _Counts(time.monotonic(), basis, progress.done, progress.failed)
            before, self._counts = self._counts, now
            if before is not None and before.basis == basis:
                self._timeline = (self._timeline or await self._records.timeline()).after(
                    now.at - before.at,
                    done=max(now.done - before.done, 0),
                    failed=max(now.failed - before.failed, 0),
                )
                await self._records.put_timeline(self._timeline)
