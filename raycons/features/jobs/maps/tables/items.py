"""The results of a batch with their inputs, for a loop that waits for them."""

from functools import cached_property, partial
from typing import Any

from raycons.features.jobs.maps.results import Results, retry_until_leader
from raycons.features.jobs.maps.storage.records import inlined_value
from raycons.features.jobs.maps.tables.input_cache import InputCache
from raycons.runtime.serialization.unreadable import decode_or_unreadable


class Items(Results[Any]):
    """As `Results`, with pairs of an input and its result."""

    _long: tuple[int, bytes] = -1, b""  # the last input that was stored in parts, after its unit

    @cached_property
    def _inputs(self) -> InputCache:
        return InputCache(self._records)

    @property
    def is_ready(self) -> bool:
        """See Results."""
        return super().is_ready and self._next_input() is not None

    def take(self) -> Any:
        """See Results."""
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
            packed = await retry_until_leader(partial(self._inputs.fetch, unit))
            if inlined_value(packed) is None:
                pickled = await retry_until_leader(partial(self._records.get_large, packed))
                self._long = unit, pickled
