"""The first failures of a batch as text, for programs that must not run the code of its pickles."""

from __future__ import annotations

import io
import pickle
from itertools import islice
from typing import NamedTuple, NoReturn

from raycons.batches.core.bitmaps import PAGE, bitmap_ranges
from raycons.batches.core.execution import ResultRecord
from raycons.batches.storage.records import BatchRecords, inlined_value
from raycons.batches.storage.selection import UnitSelection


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
    failed = (
        page * PAGE + offset
        for page, bitmap in (await records.pages()).items()
        for first, end in bitmap_ranges(bitmap.failed & selection.pages.get(page, 0))
        for offset in range(first, end)
    )
    found = []
    record, first_input, inputs = ResultRecord(0, []), 0, list[bytes]()
    for unit in islice(failed, limit):
        if unit >= record.first + len(record.results):
            record = await records.record_with(unit) or ResultRecord(0, [])
        if not record.results or not (result := record.results[unit - record.first]).failed:
            continue  # it was retried meanwhile
        if unit >= first_input + len(inputs):
            first_input, inputs = await records.inputs_with(unit)
        _, error, traceback = _TextOnly(io.BytesIO(await records.unpack(result.data))).load()
        pickled = inlined_value(inputs[unit - first_input]) or b""
        found.append(UnitError(selection.position(unit), pickled, error, traceback))
    return sorted(found)


class _TextOnly(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> NoReturn:
        raise pickle.UnpicklingError(f"a stored failure has no classes, but this names {name}")
