"""The first failures of a batch as text, for programs that must not run the code of its pickles."""

from __future__ import annotations

import asyncio
import io
import pickle
from itertools import groupby, islice
from typing import NamedTuple, NoReturn

from raycons.batches.core.bitmaps import PAGE, offsets_of
from raycons.batches.core.execution import ResultRecord
from raycons.batches.storage.records import BatchRecords, inlined_value
from raycons.batches.storage.selection import UnitSelection
from raycons.batches.summing import count_results

AT_ONCE = 10  # pages whose records are read


class UnitError(NamedTuple):
    """A unit that has failed in all its attempts."""

    number: int  # in the order of the inputs, from 0
    pickled_input: bytes  # empty if it is so long that it is stored in parts
    error: str  # the name of the exception's class, and its message
    traceback: str


async def first_errors(
    records: BatchRecords, selection: UnitSelection, limit: int
) -> list[UnitError]:
    """The errors of the first failed units; it reads only the records that have them."""
    units = await _first_failed(records, selection, limit)
    by_page = [[*each] for _, each in groupby(units, lambda unit: unit // PAGE)]
    found = []
    for at in range(0, len(by_page), AT_ONCE):
        reads = (_errors_of(records, selection, each) for each in by_page[at : at + AT_ONCE])
        found += [error for errors in await asyncio.gather(*reads) for error in errors]
    return sorted(found)


async def _first_failed(records: BatchRecords, selection: UnitSelection, limit: int) -> list[int]:
    summary, pages, _ = await count_results(records, selection)
    failing = sorted([*summary.failing, *(page for page, each in pages.items() if each.failed)])
    states = await asyncio.gather(*map(records.results.page, failing[:limit]))
    failed = (
        page * PAGE + offset
        for page, state in zip(failing, states, strict=False)
        for offset in offsets_of(state.bitmap.failed & selection.units_in(page))
    )
    return [*islice(failed, limit)]


async def _errors_of(
    records: BatchRecords, selection: UnitSelection, units: list[int]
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
        _, error, traceback = _TextOnly(io.BytesIO(await records.unpack(result.data))).load()
        pickled = inlined_value(inputs[unit - first_input]) or b""
        found.append(UnitError(selection.position(unit), pickled, error, traceback))
    return found


class _TextOnly(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> NoReturn:
        raise pickle.UnpicklingError(f"a stored failure has no classes, but this names {name}")
