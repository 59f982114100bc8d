"""The stored inputs of a batch, for a reader that needs them one after the other, in any order."""

from typing import NamedTuple

from sortedcontainers import SortedDict

from raycons.features.jobs.maps.reading import KEPT_BYTES
from raycons.features.jobs.maps.storage.records import BatchRecords

OVERHEAD_BYTES = 50  # of an input in memory


class InputRecord(NamedTuple):
    """Inputs that were stored together."""

    first: int  # the unit
    inputs: list[bytes]  # packed

    def has(self, unit: int) -> bool:
        """Whether the input of a unit is among them."""
        return 0 <= unit - self.first < len(self.inputs)


class InputCache:
    """Keeps the records that it has fetched, up to about `KEPT_BYTES`."""

    def __init__(self, records: BatchRecords) -> None:
        self._records = records
        self._last = InputRecord(0, [])
        self._kept = SortedDict()  # by first unit
        self._kept_bytes = 0

    def find(self, unit: int) -> bytes | None:
        """The packed input of a unit; None: it was not fetched."""
        if not self._last.has(unit):
            at = self._kept.bisect_right(unit)
            if not at or not (record := self._kept.peekitem(at - 1)[1]).has(unit):
                return None
            self._last = record
        return self._last.inputs[unit - self._last.first]

    async def fetch(self, unit: int) -> bytes:
        """The packed input of a unit. Raises JobDeleted."""
        if (found := self.find(unit)) is not None:
            return found
        record = self._last = InputRecord(*await self._records.inputs.stored_with(unit))
        if self._kept_bytes > KEPT_BYTES:
            self._kept, self._kept_bytes = SortedDict(), 0
        self._kept[record.first] = record
        self._kept_bytes += sum(map(len, record.inputs)) + OVERHEAD_BYTES * len(record.inputs)
        return record.inputs[unit - record.first]
