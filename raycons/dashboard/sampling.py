"""Reads the progress of batches, within a budget.

The progress of a batch takes a record for each thousand units. So one round reads only some
batches, those that are due first, and the others keep their last figures.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from typing import Any

from raycons.aio import AsyncBatch
from raycons.dashboard.documents import BatchRow
from raycons.dashboard.values import without_passwords
from raycons.errors import BatchDeleted

MAX_BATCHES = 20  # in one round
MAX_UNITS = 1_000_000  # in one round; the batch that exceeds them is still read
ENDED_UNITS_PER_S = 100_000  # a batch that has ended rarely changes: a large one rests for longer


class BatchSampler:
    """The last progress of each batch."""

    def __init__(self) -> None:
        self._rows: dict[str, BatchRow] = {}
        self._due: dict[str, float] = {}

    async def round(
        self, batches: Sequence[AsyncBatch[Any]], now: float, timeout_s: float
    ) -> dict[str, BatchRow]:
        """Read the progress of some of these batches; returns the last of each, by name."""
        self._rows = {each.name: self._known(each) for each in batches}
        self._due = {name: self._due.get(name, -math.inf) for name in self._rows}
        chosen, units = [], 0
        for batch in sorted(batches, key=lambda each: self._due[each.name])[:MAX_BATCHES]:
            if self._due[batch.name] <= now and units < MAX_UNITS:
                chosen.append(batch)
                units += batch.total
        await asyncio.gather(*(self._read(batch, now, timeout_s) for batch in chosen))
        return self._rows

    def expire(self, name: str) -> None:
        """Read this batch in the next round."""
        if name in self._due:
            self._due[name] = -math.inf

    def _known(self, batch: AsyncBatch[Any]) -> BatchRow:
        unknown = BatchRow(name=batch.name, state="unknown", total=batch.total)
        return self._rows.get(batch.name, unknown)

    async def _read(self, batch: AsyncBatch[Any], now: float, timeout_s: float) -> None:
        try:
            progress = await batch.progress(timeout=timeout_s)
        except BatchDeleted:
            return
        has_ended = progress.finished or progress.cancelled
        self._due[batch.name] = now + has_ended * progress.total / ENDED_UNITS_PER_S
        self._rows[batch.name] = BatchRow(
            name=batch.name,
            state=(
                "finished" if progress.finished
                else "cancelled" if progress.cancelled
                else "blocked" if progress.trouble
                else "running"
            ),
            total=progress.total,
            done=progress.done,
            failed=progress.failed,
            per_second=progress.per_second,
            left_s=progress.left_s,
            blocked_reason=without_passwords(progress.trouble),
            straggler=progress.straggler,
        )  # fmt: skip
