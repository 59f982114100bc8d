"""The results of a batch with their inputs, for a loop that waits for them."""

from functools import cached_property, partial
from typing import Any, NamedTuple

from sortedcontainers import SortedDict

from raycons.features.jobs.maps.reading import KEPT_BYTES
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.unreadable import decode_or_unreadable

OVERHEAD_BYTES = 50  # of an input in memory


class Items(Results[Any]):
    """As `Results`, with pairs of an input and its result."""

    _long: tuple[int, bytes] = -1, b""  # the last input that was stored in parts, after its unit

    @cached_property
    def _inputs(self) -> InputCache:
        return InputCache(self._records)

    @property
    def is_ready(self) -> bool:
        return super().is_ready and self._next_input() is not None

    def take(self) -> Any:
        pickled = self._next_input() or b""
        result = super().take()
        return decode_or_unreadable(pickled), result

    def _next_input(self) -> bytes | None:
        unit = self._results[0][0]
        if self._long[0] == unit:
            return self._long[1]
        packed = self._inputs.find(unit)
        return None if packed is None else inlined_value(packed)

    async def _fetch(self) -> None:
        await super()._fetch()
        if self._results and self._next_input() is None:
            unit = self._results[0][0]
            packed = await retry_until_served(partial(self._inputs.fetch, unit))
            if inlined_value(packed) is None:
                pickled = await retry_until_served(partial(self._records.get_large, packed))
                self._long = unit, pickled


class InputRecord(NamedTuple):
    """Inputs that were stored together."""

    first: int  # the unit
    inputs: list[bytes]  # packed

    def has(self, unit: int) -> bool:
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
