"""The failures of a batch as text and in groups, for programs that must not run its pickles."""

import asyncio
from collections.abc import Iterable
from itertools import batched, groupby, islice
from typing import NamedTuple

from raycons.errors import BadArgument
from raycons.features.jobs.maps.core.bitmaps import PAGE, bitmaps_by_page, lowest_bits, offsets_of
from raycons.features.jobs.maps.core.error_index import GroupSums
from raycons.features.jobs.maps.core.execution import ResultRecord
from raycons.features.jobs.maps.storage.indexing import errors_by_page
from raycons.features.jobs.maps.storage.outcomes import failure_text
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.summing import count_results
from raycons.util.error_groups import ErrorGroup
from raycons.util.formatting import brief
from raycons.util.numeric import whole_number

AT_ONCE = 10  # pages that are read


class UnitError(NamedTuple):
    """The error of a failed unit, as text."""

    number: int  # in the order of the inputs, from 0
    pickled_input: bytes  # empty if it is so long that it is stored in parts
    error: str  # the name of the exception's class, and its message
    traceback: str


async def error_groups(
    records: BatchRecords, selection: UnitSelection, limit: int | None
) -> list[ErrorGroup]:
    """The largest groups of all failed units. It reads one failure of each."""
    sums = await _sums(records, selection)

    async def group(id: str, count: int) -> ErrorGroup | None:
        for page in sums.pages(id):
            if units := (await _failed_in(records, selection, [page], sums, id))[page]:
                unit = page * PAGE + lowest_bits(units, 1).bit_length() - 1
                record = await records.results.record_with(unit)
                if record and (result := record.results[unit - record.first]).failed:
                    return ErrorGroup(id, count, *failure_text(await records.unpack(result.data)))
        return None  # it was retried meanwhile

    found = await asyncio.gather(*(group(*each) for each in islice(sums.counts().items(), limit)))
    return [*filter(None, found)]


async def failed_units(
    records: BatchRecords,
    selection: UnitSelection,
    group: str | None,
    limit: int = 0,
    start: int = 0,
) -> dict[int, int]:
    """The sets of the units that `first_errors` would list, by page; a `limit` of 0: all."""
    units = await _first_failed(records, selection, limit or selection.total, group, start)
    return bitmaps_by_page(units)


def position_after(unit: object) -> int:
    """The `start` of a listing that follows this unit or number; raises BadArgument."""
    number = -1 if unit is None else whole_number(getattr(unit, "number", unit))
    if number is None or number < -1:
        raise BadArgument(
            f"after is {brief(unit)}; expected the last unit of a page, or its number"
        )
    return number + 1


async def first_errors(
    records: BatchRecords,
    selection: UnitSelection,
    limit: int,
    group: str | None = None,
    start: int = 0,
) -> list[UnitError]:
    """The errors of the first failed units from the position `start` on, or of those in a group.

    It reads only the records that have them.
    """
    positions = await _first_failed(records, selection, limit, group, start)
    by_page = [[*each] for _, each in groupby(sorted(positions), lambda unit: unit // PAGE)]
    found = []
    for pages in batched(by_page, AT_ONCE, strict=False):
        reads = (_errors_of(records, positions, each) for each in pages)
        found += [error for errors in await asyncio.gather(*reads) for error in errors]
    return sorted(found)


async def _sums(records: BatchRecords, selection: UnitSelection) -> GroupSums:
    summary, pages, _ = await count_results(records, selection, with_groups=True)
    return (summary.groups or GroupSums()).adding(await errors_by_page(records, pages))


async def _failed_in(
    records: BatchRecords,
    selection: UnitSelection,
    pages: list[int],
    sums: GroupSums,
    id: str | None,
) -> dict[int, int]:
    """The sets of the failed units in some pages: all, or those of a group."""
    states = zip(pages, await asyncio.gather(*map(records.results.page, pages)), strict=True)
    bitmaps = {page: state.bitmap.within(selection.units_in(page)) for page, state in states}
    if id is None:
        return {page: each.failed for page, each in bitmaps.items()}
    errors = await errors_by_page(records, bitmaps)
    return {page: sums.members(errors.get(page, {}), id) for page in pages}


async def _first_failed(
    records: BatchRecords, selection: UnitSelection, limit: int, id: str | None, start: int
) -> dict[int, int]:
    """The positions of the units that `first_errors` lists, by unit."""
    sums, found, failed = await _sums(records, selection), dict[int, int](), dict[int, int]()
    pages = sums.pages(id)
    ranks = {page: rank for rank, page in enumerate(pages)}
    for position, first, end in selection.runs_in(ranks, start) if pages else ():
        if len(found) >= limit:
            break
        page, offset = divmod(first, PAGE)
        if page not in failed:
            ahead = [each for each in pages[ranks[page] :][:AT_ONCE] if each not in failed]
            failed |= await _failed_in(records, selection, ahead, sums, id)
        if units := failed[page] >> offset & (1 << end - first) - 1:
            steps = offsets_of(lowest_bits(units, limit - len(found)))
            found |= {first + step: position + step for step in steps}
    return found


async def _errors_of(
    records: BatchRecords, positions: dict[int, int], units: Iterable[int]
) -> list[UnitError]:
    found = []
    record, first_input, inputs = ResultRecord(0, []), 0, list[bytes]()
    for unit in units:
        if unit >= record.first + len(record.results):
            record = await records.results.record_with(unit) or ResultRecord(0, [])
        if not record.results or not (result := record.results[unit - record.first]).failed:
            continue  # it was retried meanwhile
        if unit >= first_input + len(inputs):
            first_input, inputs = await records.inputs.stored_with(unit)
        error, traceback = failure_text(await records.unpack(result.data))
        pickled = inlined_value(inputs[unit - first_input]) or b""
        found.append(UnitError(positions[unit], pickled, error, traceback))
    return found
