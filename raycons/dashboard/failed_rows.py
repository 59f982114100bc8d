"""The failed rows of a job over files. The cluster only counts them, and the output lists them.

`FileBatch.failed` unpickles the job's units, so the footers are read here without it.
"""

from __future__ import annotations

import asyncio
from typing import Any

from raycons.aio import AsyncBatch
from raycons.dashboard import attention, listings
from raycons.dashboard import documents as doc
from raycons.dashboard.cache import Reading
from raycons.dashboard.values import as_text, shard_of, without_passwords
from raycons.errors import RowsFailed
from raycons.shards.core.format import FailedRow
from raycons.sources.tables.formats import require_pyarrow

MAX_ROWS = 100
WAIT_S = 1.0  # a slow bucket must not hold up the rest of the page
EVERY_S = 30.0
MISSING_EVERY_S = 3.0  # a worker counts a row some seconds before it writes the row's error


class FailedRows:
    """The first failed rows of one job, as they were last read."""

    def __init__(self, job: AsyncBatch[Any], output: str) -> None:
        self.output = output
        self._job = job
        self._reading = Reading(self._read)

    @property
    def error(self) -> str:
        """Why the output could not be read; "": it could."""
        return without_passwords(str(self._reading.error or ""))

    async def groups(self, job: AsyncBatch[Any], failed: int) -> list[doc.FailureGroup]:
        """By error; `failed` is how many the cluster has counted."""
        self._job, reading = job, self._reading
        is_whole = len(reading.value or ()) == min(failed, MAX_ROWS)
        if reading.age_s > (EVERY_S if is_whole else MISSING_EVERY_S):
            await reading.refresh(WAIT_S)
        return attention.grouped(reading.value or [])

    async def _read(self) -> list[tuple[doc.FailedInput, str]]:
        require_pyarrow()
        from raycons.shards.failures import first_failed_rows

        whole = [  # shards that have failed as a whole, and so have no footer
            FailedRow(shard[0], None, each.error, each.traceback)
            for each in await self._job.errors(MAX_ROWS, timeout=listings.TIMEOUT_S)
            if not each.error.startswith(f"{RowsFailed.__name__}:")
            and (shard := shard_of(each.pickled_input))
        ]
        rows = await asyncio.to_thread(first_failed_rows, self.output, MAX_ROWS)
        return [
            (
                doc.FailedInput(
                    number=row.number,
                    input=as_text(row.file.encode(errors="replace"), listings.IN_A_ROW),
                    error=as_text(row.error.encode(errors="replace"), 500),
                ),
                listings.traceback_text(row.traceback),
            )
            for row in [*whole, *rows][:MAX_ROWS]
        ]
