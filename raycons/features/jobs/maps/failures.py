"""Lists the failed units of a batch, and removes results so that their units run again.

A `retry` stores its wish before it removes a failure, so the scheduler completes the removal if the
program ends in it. The wish for all failures is `BatchSpec.retried`. That for some of them is a key
with their units. There is one such key, so each `retry` first completes the one before it.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.errors import BadArgument, JobDeleted
from raycons.features.jobs.maps.core.bitmaps import (
    PAGE,
    DoneBitmap,
    bitmap_ranges,
    bitmaps_by_page,
    from_bytes,
    offsets_of,
    range_bitmap,
    to_bytes,
)
from raycons.features.jobs.maps.core.execution import ResultRecord, StoreResults, UnitResult
from raycons.features.jobs.maps.storage.outcomes import is_transient_failure
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.kv.transactions import Condition
from raycons.util.formatting import brief
from raycons.util.numeric import whole_number


class FailedInput(NamedTuple):
    """An input whose unit has failed."""

    position: int  # in the list of inputs
    unit: int
    answer: UnitResult


async def list_failures(
    records: BatchRecords, selection: UnitSelection, among: Mapping[int, int] | None = None
) -> list[FailedInput]:
    """The inputs that have failed, in their order; `among`: only these sets of units, by page."""
    units = selection.pages if among is None else among
    found = {unit: it async for unit, it in _failures(records, lambda page: units.get(page, 0))}
    return [
        FailedInput(position, unit, found[unit])
        for position, unit in enumerate(selection.units)
        if unit in found
    ]


async def _failures(
    records: BatchRecords, units_in: Callable[[int], int]
) -> AsyncIterator[tuple[int, UnitResult]]:
    """The failed ones of the given units, each with its result."""
    for page, bitmap in (await records.results.pages()).items():
        if failed := bitmap.failed & units_in(page):
            async for _, record in records.results.records_of(page):
                for unit, result in enumerate(record.results, record.first):
                    if failed >> unit % PAGE & 1:
                        yield unit, result


async def retry_failures(records: BatchRecords, selection: UnitSelection) -> int:
    """Have the failed units run again; returns the number of inputs whose unit this is."""
    await finish_retry(records)
    pages = await records.results.pages()
    count = sum((each.failed & selection.pages.get(n, 0)).bit_count() for n, each in pages.items())
    # Unfinished units may have failed rows.
    if count or await records.rows.awaits_last_step((await records.read_spec())[1]):
        await _mark_reruns(records, selection.pages)
        until = await records.revision()
        # First of all: the scheduler goes on with the release if this program ends in it.
        await records.update_spec(
            lambda now: replace(now, retried=max(now.retried, until), retried_groups=())
        )
        await clear_failures(records, until)
    return count


def units_at(selection: UnitSelection, numbers: Any) -> dict[int, int]:
    """The sets of the units of the inputs with these numbers, by page; raises BadArgument.

    A `FailedUnit` or a `UnitError` stands for its number, and a single one for a list.
    """
    units = []
    is_one = isinstance(getattr(numbers, "number", None), int) or not isinstance(numbers, Iterable)
    for each in [numbers] if is_one else numbers:
        number = whole_number(getattr(each, "number", each))
        if number is None or not 0 <= number < selection.total:
            raise BadArgument(
                f"there is no unit {brief(each)}; expected a number from 0 to "
                f"{selection.total - 1:,}"
            )
        units.append(selection.units[number])
    return bitmaps_by_page(units)


async def failed_among(records: BatchRecords, units: Mapping[int, int]) -> dict[int, int]:
    """The failed part of these sets of units, by page."""
    pages = await records.results.pages(min(units), max(units) + 1) if units else {}
    return {n: some for n, each in pages.items() if (some := each.failed & units.get(n, 0))}


async def retry_some(records: BatchRecords, units: Mapping[int, int]) -> int:
    """Have those of these sets of units run again that have failed; returns their number."""
    if failed := await failed_among(records, units):
        await _mark_reruns(records, failed)
        await begin_retry(records, failed)
        await finish_retry(records)
    return sum(some.bit_count() for some in failed.values())


async def transient_failures(
    records: BatchRecords, units_in: Callable[[int], int]
) -> dict[int, int]:
    """The sets of the given units that have failed with a transient error, by page."""
    found = []
    async for unit, result in _failures(records, units_in):
        with suppress(JobDeleted):  # another process has removed the failure
            if is_transient_failure(await records.unpack(result.data)):
                found.append(unit)
    return bitmaps_by_page(found)


async def end_of_reruns(
    records: BatchRecords, selection: UnitSelection, failed: Mapping[int, int]
) -> int:
    """Return `BatchSpec.retried_below` for a retry of these sets of units, before it begins."""
    _, spec = await records.read_spec()
    missing = sorted((await records.results.missing(selection)).items())
    numbers = (page * PAGE + at for page, units in missing for at in offsets_of(units))
    return next(
        (number for number in numbers if number >= spec.retried_below),  # the first new unit
        max(failed) * PAGE + failed[max(failed)].bit_length(),
    )


async def _mark_reruns(records: BatchRecords, units: Mapping[int, int]) -> None:
    """Keep the transient failures among these units from pausing the batch when they recur."""
    _, spec = await records.read_spec()
    if spec.has_rows:  # its output folder has that information
        return
    if failed := await transient_failures(records, lambda page: units.get(page, 0)):
        end = await end_of_reruns(records, await records.selection(spec), failed)
        await records.update_spec(
            lambda now: replace(now, retried_below=max(now.retried_below, end))
        )


async def begin_retry(records: BatchRecords, failed: Mapping[int, int]) -> None:
    """Store the wish to retry these sets of units, which `finish_retry` carries out."""
    wish = msgspec.msgpack.encode({page: to_bytes(some) for page, some in failed.items()})
    packed = await records.pack(wish)
    while not await records.errors.begin_retry(packed):
        await finish_retry(records)


async def finish_retry(records: BatchRecords) -> None:
    """Complete the `retry` of some units, if one has begun. Several processes can do it at once."""
    if (found := await records.errors.retrying()) is None:
        return
    until, packed = found
    # First; see `summing`.
    spec = await records.update_spec(lambda now: replace(now, redone=max(now.redone, until)))
    with suppress(JobDeleted):  # another process was faster
        wish = msgspec.msgpack.decode(await records.unpack(packed), type=dict[int, bytes])
        for page, units in wish.items():
            if spec.retried:  # the failures that stay are stored again, and would be too new for it
                await _clear_page(records, page, range_bitmap(0, PAGE), spec.retried)
            await _clear_page(records, page, from_bytes(units), until)
        await records.errors.end_retry(until)
        await records.delete_large(packed)


async def clear_failures(records: BatchRecords, until: int) -> None:
    """Remove the failures that were stored up to this revision, so that their units run again.

    Several processes can do it at the same time, and none removes what has failed since.
    """
    for page, bitmap in (await records.results.pages()).items():
        if bitmap.failed:
            await _clear_page(records, page, bitmap.failed, until)


async def _clear_page(records: BatchRecords, page: int, units: int, until: int) -> None:
    async for revision, record in records.results.records_of(page):
        if revision <= until:
            results = enumerate(record.results, record.first % PAGE)
            failed = sum(1 << position for position, result in results if result.failed)
            await _remove_from_record(records, page, record, revision, failed & units)


async def release_units(records: BatchRecords, units: Iterable[int]) -> None:
    """Have these units run again, whatever their results are."""
    by_page = bitmaps_by_page(units)
    condition = records.has_code((await records.code_record())[0])
    for page, released in by_page.items():
        await remove_results(records, page, released, condition)
    revision = await records.revision()  # a new spec has the scheduler look for units again
    await records.set_in_spec(redone=revision)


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
