"""Follows the progress of a batch to its end, for `watch` and for tables."""

from __future__ import annotations

import asyncio
import sys
import time
from typing import TYPE_CHECKING, Any

from raycons.arguments import check_seconds
from raycons.features.jobs.maps.bar import LogDisplay, ProgressBar, find_display
from raycons.features.jobs.maps.liveness import LivenessCheck
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.results import time_limit
from raycons.runtime.client.retrying import retry_until_served

if TYPE_CHECKING:
    from raycons.features.jobs.maps.handle import AsyncJob

END_POLL_S = 0.25  # how late `watch` may notice the end, however rarely its bar is drawn


class ProgressPoller:
    """Looks at the progress of a batch as often as its bar wants."""

    def __init__(
        self, batch: AsyncJob[Any], timeout_s: float | None, *, is_incidental: bool = False
    ) -> None:
        """If the wait `is_incidental` to another call, it has a bar only where a loop has one."""
        if timeout_s is not None:
            timeout_s = check_seconds("timeout", timeout_s)
        self._timeout_s, self._since = timeout_s, time.monotonic()
        screen = find_display() or LogDisplay(sys.stderr)
        is_hidden = is_incidental and (isinstance(screen, LogDisplay) or not batch._reader.bar)
        self.bar = ProgressBar(batch.name, None if is_hidden else screen)
        self._every_s = screen.every_s
        self._batch = batch
        self._liveness: LivenessCheck | None = None

    async def poll(self) -> Progress:
        """The next progress; raises BadArgument if the batch will not come to its end."""
        due_at = time.monotonic()
        async with time_limit(
            self._timeout_s, self._since, "it to finish", self._batch.progress, self._batch._waiter
        ):
            if self._liveness is None:
                self._liveness = LivenessCheck(
                    self._batch._records, await self._batch._selection(), self._batch._waiter.follow
                )
            else:
                self._liveness.selection = await retry_until_served(self._batch._selection)
                await retry_until_served(self._liveness.check)
                due_at = time.monotonic() + self._every_s
            progress = await self._progress_at(due_at)
        if progress.finished:
            self._batch._waiter.end()
        return progress

    @property
    def left_s(self) -> float | None:
        """What is left of the timeout, and at least a moment."""
        return self._timeout_s and max(self._since + self._timeout_s - time.monotonic(), 1e-3)

    def show(self, progress: Progress) -> bool:
        """Update the bar of an incidental wait; returns whether that goes on."""
        if not progress.finished and self.bar.is_due:
            self.bar.show(progress)
        elif progress.finished and self.bar.was_shown:
            self.bar.end(progress)
        return not progress.finished

    async def _progress_at(self, due_at: float) -> Progress:
        """The progress at this time, or the end as soon as it has come."""
        while True:
            await asyncio.sleep(min(due_at - time.monotonic(), END_POLL_S))
            progress = await retry_until_served(self._batch.progress)
            if progress.finished or time.monotonic() >= due_at:
                return progress
