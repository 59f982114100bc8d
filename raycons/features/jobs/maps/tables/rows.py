"""Reads the units of a batch that have ended, in the order in which the cluster stores them.

That order needs each record once. The order of the inputs may be any other, if they have keys.
"""

import pickle
from collections import deque
from collections.abc import AsyncGenerator
from functools import lru_cache, partial
from typing import Any, NamedTuple

import numpy

from raycons.errors import JobDeleted
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import ResultRecord
from raycons.features.jobs.maps.provenance import CodeVersion, Provenance
from raycons.features.jobs.maps.storage.outcomes import type_and_message
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.pickles import loads
from raycons.runtime.serialization.unreadable import decode_or_unreadable
from raycons.util.masking import masked

CHUNK_BYTES = 1 << 20  # of pickles, after which the reader returns its rows
UNREADABLE = "this program cannot unpickle the result: "


class Row(NamedTuple):
    """A unit that has ended."""

    key: Any  # without `key=`: the position; None: an earlier release has stored only a digest
    input: Any
    result: Any  # None if it has failed
    error: str | None  # the name of the exception's class, and its message
    version: str | None  # of the code; see `CodeVersion.label`


class StoredRow(NamedTuple):
    """A row before its pickles are loaded."""

    position: int  # in the list of inputs
    key: Any
    input: bytes
    outcome: bytes
    failed: bool
    version: str

    def decode(self, parameters: tuple[str, ...]) -> Row:
        """This runs code of the user. See `BatchSpec` for `parameters`."""
        given, result, error = decode_or_unreadable(self.input), None, None
        if parameters and type(given) is tuple and len(given) == len(parameters):
            given = dict(zip(parameters, given, strict=True))
        if self.failed:
            error = masked(pickle.loads(self.outcome)[1])  # see `encode_failure`
        else:
            try:
                result = loads(self.outcome)
            except Exception as cause:  # noqa: BLE001  a module is missing, or a user's class raises
                error = UNREADABLE + type_and_message(cause)
        return Row(self.key, given, result, error, self.version or None)


class RowReader:
    """Reads the selected units that have a result or have failed. Raises JobDeleted."""

    def __init__(self, records: BatchRecords, selection: UnitSelection, *, is_keyed: bool) -> None:
        self._records = records
        self._is_keyed = is_keyed
        units = numpy.frombuffer(selection.units, numpy.int64)
        self._positions = units.argsort()  # of `_units`
        self._units = units[self._positions]
        self._results: deque[ResultRecord] = deque()  # without gaps
        self._first = 0  # the unit of the first of these
        self._inputs: list[bytes] = []
        self._keys: list[Any] = []

    async def chunks(self, max_rows: int = PAGE) -> AsyncGenerator[list[StoredRow]]:
        """All rows, some at a time."""
        records = self._records
        provenance = await retry_until_served(partial(Provenance.read, records))
        rows: list[StoredRow] = []
        size_bytes = 0
        for page, bitmap in sorted((await retry_until_served(records.results.pages)).items()):
            version_of = provenance.versions_in(page)
            part = slice(*self._units.searchsorted([page * PAGE, (page + 1) * PAGE]))
            units, positions = self._units[part].tolist(), self._positions[part].tolist()
            for unit, position in zip(units, positions, strict=True):
                if not bitmap.recorded >> unit % PAGE & 1:
                    continue
                if row := await self._row(unit, position, _label(version_of(unit))):
                    rows.append(row)
                    size_bytes += len(row.input) + len(row.outcome)
                if size_bytes >= CHUNK_BYTES or len(rows) >= max_rows:
                    yield rows
                    rows, size_bytes = [], 0
        await retry_until_served(records.read_spec)  # the pages of a deleted batch look empty
        if rows:
            yield rows

    async def _row(self, unit: int, position: int, version: str) -> StoredRow | None:
        """None: another program has just removed the result."""
        while self._results and self._results[0].first + len(self._results[0].results) <= unit:
            self._results.popleft()
        if not self._results:
            await retry_until_served(partial(self._fetch_results, unit))
        if not self._results:
            return None
        result = self._results[0].results[unit - self._results[0].first]
        try:
            outcome = inlined_value(result.data) or await self._unpack(result.data)
        except JobDeleted:
            return None
        if unit >= self._first + len(self._inputs):
            await retry_until_served(partial(self._fetch_inputs, unit))
        at = unit - self._first
        given = inlined_value(self._inputs[at]) or await self._unpack(self._inputs[at])
        key = (self._keys[at] if self._keys else None) if self._is_keyed else position
        return StoredRow(position, key, given, outcome, result.failed, version)

    async def _unpack(self, packed: bytes) -> bytes:
        return await retry_until_served(partial(self._records.unpack, packed))

    async def _fetch_results(self, unit: int) -> None:
        results = self._records.results
        found = await results.records_from(unit)
        if not found and (record := await results.record_with(unit)):
            found = [record]
        self._results.extend(found)

    async def _fetch_inputs(self, unit: int) -> None:
        first, inputs = await self._records.inputs.stored_with(unit)
        keys = await self._records.inputs.keys(first) if self._is_keyed else []
        self._first, self._inputs, self._keys = first, inputs, keys


@lru_cache(64)
def _label(version: CodeVersion) -> str:
    return version.label
