"""Reads the progress of batches, within a budget.

One round reads some batches of each kind, those that it has not read for longest. The others keep
their last figures. So hundreds of finished batches do not delay a running one.
"""

import asyncio
import math
from collections.abc import Sequence
from typing import Any

from raycons.aio import AsyncJob
from raycons.dashboard.documents import BatchRow, RetryError
from raycons.dashboard.listings import converted
from raycons.errors import JobDeleted
from raycons.util.structs import struct_from

# In one round:
MAX_NEW = 200  # batches that it has never read
MAX_RUNNING = 20
MAX_ENDED = 5


class BatchSampler:
    """The last progress of each batch."""

    def __init__(self) -> None:
        self.rows: dict[str, BatchRow] = {}  # by name
        self.done = self.failed = 0  # units or rows, between two readings of their batch
        # The last handle that was read holds the batch's selection, which the next one then shares.
        self._last: dict[str, tuple[float, AsyncJob[Any]]] = {}

    async def round(self, batches: Sequence[AsyncJob[Any]], now: float, timeout_s: float) -> None:
        """Read the progress of some of these batches, and forget all others."""
        self.rows = {each.name: self._known(each) for each in batches}
        self._last = {name: each for name, each in self._last.items() if name in self.rows}
        new = [each for each in batches if each.name not in self._last]
        known = sorted(
            (each for each in batches if each.name in self._last),
            key=lambda each: self._last[each.name][0],
        )
        running = [each for each in known if self.rows[each.name].state in ("running", "blocked")]
        ended = [each for each in known if self.rows[each.name].state in ("finished", "cancelled")]
        chosen = (*new[:MAX_NEW], *running[:MAX_RUNNING], *ended[:MAX_ENDED])
        await asyncio.gather(*(self.read(batch, now, timeout_s) for batch in chosen))

    def expire(self, name: str) -> None:
        """Read this batch in the next round."""
        if name in self._last:
            self._last[name] = -math.inf, self._last[name][1]

    def _known(self, batch: AsyncJob[Any]) -> BatchRow:
        known = self.rows.get(batch.name)
        return known or BatchRow(name=batch.name, state="unknown", total=batch.total)

    async def read(self, batch: AsyncJob[Any], now: float, timeout_s: float) -> BatchRow | None:
        """Read the progress of one batch, unless that was done at `now`; None: it is deleted."""
        if batch.name in self._last and self._last[batch.name][0] >= now:
            return self.rows[batch.name]
        try:
            progress = await batch.progress(timeout=timeout_s)
        except JobDeleted:
            return None
        if batch.name in self._last:
            before = self.rows[batch.name]
            self.done += max(0, progress.done - before.done)
            self.failed += max(0, progress.failed - before.failed)
        self._last[batch.name] = now, batch
        row = self.rows[batch.name] = struct_from(
            BatchRow,
            progress,
            name=batch.name,
            state=(
                "finished" if progress.finished
                else "cancelled" if progress.cancelled
                else "blocked" if progress.trouble
                else "running"
            ),
            blocked_reason=progress.trouble,
            retry_errors=converted(progress.retry_errors, RetryError),
        )  # fmt: skip
        return row
