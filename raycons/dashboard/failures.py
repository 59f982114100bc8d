"""The failures of a batch by their error: its units, or the rows of a job over files.

The cluster only counts failed rows, and the job's output lists them. `FileJob.failed` unpickles
the job's units, so the footers are read here without it.
"""

import asyncio
from collections import defaultdict
from typing import Any

from raycons.aio import AsyncJob
from raycons.dashboard import documents as doc
from raycons.dashboard.cache import CostlyReading
from raycons.dashboard.listings import (
    ERROR_CHARS,
    IN_A_ROW,
    ROWS,
    SLOW_S,
    TIMEOUT_S,
    failure_group,
    input_text,
)
from raycons.dashboard.values import plain_text, shard_of
from raycons.errors import RowsFailed
from raycons.features.jobs.input_files.tables.formats import require_pyarrow
from raycons.features.jobs.map_batches.core.format import FailedRow
from raycons.features.jobs.maps.errors import UnitError
from raycons.util.error_groups import ErrorGroup, group_id, most_varied

MAX_EXAMPLES = 5  # of a group
WITH_EXAMPLES = 10  # the largest groups; the others show one
AT_ONCE = 200  # groups of rows that are shown, or failed shards that are read


class FailedUnits:
    """The failed units of one batch."""

    wait_s = TIMEOUT_S  # for their first reading

    def __init__(self, batch: AsyncJob[Any]) -> None:
        self.batch = batch  # the latest handle
        self.reading = CostlyReading(self._read, max_rest_s=TIMEOUT_S)

    async def groups(self, failed: int) -> list[doc.FailureGroup]:
        """The largest first; `failed` is how many the cluster counts now."""
        if not failed:
            self.reading.forget()
            return []
        counted = sum(each.count for each in self.reading.value or ())
        await self.reading.follow(self.wait_s, has_changed=counted != failed)
        return self.reading.value or []

    async def page(self, group: str, after: int | None) -> tuple[list[doc.FailedInput], int | None]:
        """Some failures of a group, and the `after` of the next page."""
        found = await self.batch.errors(ROWS + 1, group=group, after=after, timeout=SLOW_S)
        return [*map(_failed_unit, found[:ROWS])], found[ROWS - 1].number if found[ROWS:] else None

    async def _read(self) -> list[doc.FailureGroup]:
        async def with_examples(place: int, group: ErrorGroup) -> doc.FailureGroup:
            count = MAX_EXAMPLES if place < WITH_EXAMPLES else 1
            units = await self.batch.errors(count, group=group.id, timeout=SLOW_S)
            return failure_group(group, [*map(_failed_unit, units)])

        groups = await self.batch.error_groups(timeout=SLOW_S)
        return await asyncio.gather(*(with_examples(*each) for each in enumerate(groups)))


class FailedRows(FailedUnits):
    """The failed rows of one job, as they were last read."""

    wait_s = 1.0  # a slow bucket must not hold up the rest of the page

    def __init__(self, batch: AsyncJob[Any], output: str) -> None:
        self.batch = batch
        # A worker counts a row some seconds before it writes the row's error.
        self.reading = CostlyReading(self._read, min_rest_s=3.0)
        self._output = output
        self._rows: dict[str, list[FailedRow]] = {}  # by group

    async def page(self, group: str, after: int | None) -> tuple[list[doc.FailedInput], int | None]:
        """As for units; `after` is the number of the group's rows on earlier pages."""
        rows, first = self._rows.get(group, []), after or 0
        end = first + ROWS
        return [*map(_failed_row, rows[first:end])], end if end < len(rows) else None

    async def _read(self) -> list[doc.FailureGroup]:
        require_pyarrow()
        self._rows = await asyncio.to_thread(_by_group, self._output, await self._failed_shards())
        groups = [
            ErrorGroup(id, len(rows), rows[0].error, rows[0].traceback)
            for id, rows in sorted(self._rows.items(), key=lambda each: -len(each[1]))
        ]
        return [
            failure_group(each, [*map(_failed_row, self._rows[each.id][:MAX_EXAMPLES])])
            for each in most_varied(groups, AT_ONCE)
        ]

    async def _failed_shards(self) -> list[FailedRow]:
        """Those that have failed as a whole, and so have no footer."""
        found: list[FailedRow] = []
        after = None
        while errors := await self.batch.errors(AT_ONCE, after=after, timeout=SLOW_S):
            found += [
                FailedRow(shard[0], None, each.error, each.traceback)
                for each in errors
                if not each.error.startswith(f"{RowsFailed.__name__}:")
                and (shard := shard_of(each.pickled_input))
            ]
            after = errors[-1].number
        return found


def _by_group(output: str, shards: list[FailedRow]) -> dict[str, list[FailedRow]]:
    from raycons.features.jobs.map_batches.failures import first_failed_rows

    found: defaultdict[str, list[FailedRow]] = defaultdict(list)
    for row in (*shards, *first_failed_rows(output, None)):
        found[group_id(row.error)].append(row)
    return dict(found)


def _failed_unit(unit: UnitError) -> doc.FailedInput:
    error = plain_text(unit.error, ERROR_CHARS)
    return doc.FailedInput(number=unit.number, input=input_text(unit.pickled_input), error=error)


def _failed_row(row: FailedRow) -> doc.FailedInput:
    file, error = plain_text(row.file, IN_A_ROW), plain_text(row.error, ERROR_CHARS)
    return doc.FailedInput(number=row.number, input=file, error=error)
