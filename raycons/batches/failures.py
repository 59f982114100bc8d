"""Lists the failed units of a batch, and removes results so that their units run again."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from raycons.batches.core.bitmaps import PAGE, bitmap_ranges, range_bitmap
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.execution import ResultRecord, StoreResults, UnitResult
from raycons.batches.storage.catalogue import BatchCatalog
from raycons.batches.storage.records import BatchRecords, inlined_value
from raycons.batches.storage.selection import UnitSelection
from raycons.kv.transactions import Condition


class FailedInput(NamedTuple):
    """An input whose unit has failed."""

    position: int  # in the list of inputs
    unit: int
    answer: UnitResult


async def list_failures(records: BatchRecords, selection: UnitSelection) -> list[FailedInput]:
    """The inputs that have failed, in their order."""
    found: dict[int, UnitResult] = {}
    for page, bitmap in (await records.results.pages()).items():
        if failed := bitmap.failed & selection.pages.get(page, 0):
            async for _, record in records.results.records_of(page):
                found |= {
                    unit: result
                    for unit, result in enumerate(record.results, record.first)
                    if failed >> unit % PAGE & 1
                }
    return [
        FailedInput(position, unit, found[unit])
        for position, unit in enumerate(selection.units)
        if unit in found
    ]


async def retry_failures(
    batches: BatchCatalog, records: BatchRecords, selection: UnitSelection
) -> int:
    """Have the failed units run again; returns the number of inputs whose unit this is."""
    pages = await records.results.pages()
    count = sum((each.failed & selection.pages.get(n, 0)).bit_count() for n, each in pages.items())
    if count or await _may_have_failed_rows(records):
        until = await records.revision()
        # First of all: the scheduler goes on with the release if this program ends in it.
        await batches.update(
            records.id, lambda now: msgspec.structs.replace(now, retried=max(now.retried, until))
        )
        await clear_failures(records, until)
    return count


async def _may_have_failed_rows(records: BatchRecords) -> bool:
    """Units that have not ended may have some."""
    _, spec = await records.read_spec()
    return await records.rows.awaits_last_step(spec)


async def clear_failures(records: BatchRecords, until: int) -> None:
    """Remove the failures that were stored up to this revision, so that their units run again.

    Several processes can do it at the same time, and none removes what has failed since.
    """
    for page, bitmap in (await records.results.pages()).items():
        if bitmap.failed:
            async for revision, record in records.results.records_of(page):
                if revision <= until:
                    results = enumerate(record.results, record.first % PAGE)
                    failed = sum(1 << position for position, result in results if result.failed)
                    await _remove_from_record(records, page, record, revision, failed)


async def release_units(batches: BatchCatalog, records: BatchRecords, units: Iterable[int]) -> None:
    """Have these units run again, whatever their results are."""
    by_page: defaultdict[int, int] = defaultdict(int)
    for unit in units:
        by_page[unit // PAGE] |= 1 << unit % PAGE
    condition = records.has_code((await records.code_record())[0])
    for page, released in by_page.items():
        await remove_results(records, page, released, condition)
    revision = await records.revision()  # a new spec has the scheduler look for units again
    await batches.update(records.id, lambda now: msgspec.structs.replace(now, redone=revision))


async def remove_results(
    records: BatchRecords, page: int, units: int, condition: Condition
) -> None:
    """Remove the results of these units of a page, as long as the condition holds."""
    state = await records.results.page(page)
    if not state.bitmap.recorded & ~units:  # one write instead of one for each record
        long = [
            result.data
            async for _, record in records.results.records_of(page)
            for result in record.results
            if inlined_value(result.data) is None
        ]
        if await records.results.clear(page, state, condition):
            for packed in long:
                await records.delete_large(packed)
            return
    async for revision, record in records.results.records_of(page):
        if await _remove_from_record(records, page, record, revision, units, condition):
            for position, result in enumerate(record.results, record.first % PAGE):
                if units >> position & 1:
                    await records.delete_large(result.data)


async def _remove_from_record(
    records: BatchRecords,
    page: int,
    record: ResultRecord,
    revision: int,
    units: int,
    *conditions: Condition,
) -> bool:
    """Replace a record by its parts without these units; returns whether this call did it."""
    first = record.first % PAGE
    whole = range_bitmap(first, first + len(record.results))
    if not (units := units & whole):
        return False
    parts = [
        ResultRecord(page * PAGE + start, record.results[start - first : end - first])
        for start, end in bitmap_ranges(whole & ~units)
    ]
    state = await records.results.page(page)
    while True:
        recorded, failed = state.bitmap
        change = StoreResults(DoneBitmap(recorded & ~units, failed & ~units), parts)
        is_done, now = await records.results.replace(
            page, state, change, record.first, revision, *conditions
        )
        if is_done or now == state:  # or another process has released them
            return is_done
        state = now
