"""What a batch with an `output` stores besides: the counts of its rows, and its end."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from typing import NamedTuple

import msgspec

from raycons.errors import Compacted
from raycons.features.jobs.maps.core.retries import RetryCounts
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.jobs.maps.storage.spec import BatchSpec, RowCounts
from raycons.features.kv.transactions import Step

UNITS_AT_ONCE = 1000


class UnitRows(msgspec.Struct, frozen=True, array_like=True):
    """The rows of one unit, as its worker has last reported them."""

    done: int
    failed: int
    is_last: bool = False  # whether the unit has no more rows
    tried_in: bytes = b""  # see `BatchSpec.tries`; failures of other tries are about to run again
    error: str = ""  # the traceback of a call that has failed
    run: int | str = 0  # the number of the run that `retried` is of; as in `SilentRun`
    retried: RetryCounts = {}  # rows
    busy_s: float | None = None  # for how long its oldest call has run; None: no call runs
    failures: RetryCounts = {}  # the most common errors of the failed rows
    run_s: float | None = None  # the age of its run, which begins when the function is loaded


class Ending(NamedTuple):
    """What the last step of a batch returns."""

    done: int  # rows
    failed: int
    again: Sequence[int] = ()  # units that have to run again; the last step then follows again


class RowTotals(msgspec.Struct, frozen=True):
    """The rows of all units."""

    counts: RowCounts
    per_second: float = 0.0
    has_ended: bool = False


class _Stored(msgspec.Struct, frozen=True):
    totals: RowTotals
    last_step: bytes  # tells one start from another
    round: bytes  # see `BatchSpec`

    def holds_under(self, spec: BatchSpec) -> bool:
        return (
            self.round == spec.round if self.totals.has_ended else self.last_step == spec.last_step
        )


class RowRecords(Records):
    """The rows of one batch."""

    async def put(self, unit: int, rows: UnitRows) -> None:
        await self._keys.write([self.addition(unit, rows)])

    def addition(self, unit: int, rows: UnitRows) -> Step:
        """The step of a transaction that stores the counts of a unit."""
        return self._kv.op.put(self._keys.unit_key("rows", unit), msgspec.msgpack.encode(rows))

    async def put_initial(self, done: Mapping[int, int]) -> None:
        """Store the rows that units had done before this batch, unless they have counts."""
        kv, keys = self._kv, self._keys

        async def put(unit: int) -> None:
            is_new = kv.key(keys.unit_key("rows", unit)).version == 0
            step = self.addition(unit, UnitRows(done[unit], 0))
            await kv.txn().when(kv.key(keys.owner).version > 0, is_new).then(step).commit()

        for some in batched(done, UNITS_AT_ONCE, strict=False):
            await asyncio.gather(*map(put, some))

    async def delete(self, units: Sequence[int]) -> None:
        for some in batched(units, UNITS_AT_ONCE, strict=False):
            await self._keys.write(self._kv.op.delete(self._keys.unit_key("rows", n)) for n in some)

    async def all(self) -> tuple[int, dict[int, UnitRows]]:
        """The counts of all units, after the revision at which they were read."""
        found = await self._kv.range(prefix=self._keys.data + b"rows/")
        return found.revision, {unit_of_key(each.key): _unit_rows(each.value) for each in found}

    async def follow(self, after: int, take: Callable[[int, UnitRows], None]) -> None:
        """Call `take` for each count after this revision; returns if the history lacks some."""
        with suppress(Compacted):
            async for change in self._kv.watch(self._keys.data + b"rows/", after=after):
                if change.value is not None:
                    take(unit_of_key(change.key), _unit_rows(change.value))

    async def put_totals(self, spec: BatchSpec, totals: RowTotals) -> None:
        """Store the sums. The end has a key of its own, which no late sum replaces."""
        name = b"end" if totals.has_ended else b"totals"
        await self._keys.store(name, _Stored(totals, spec.last_step, spec.round))

    async def totals(self, spec: BatchSpec) -> RowTotals:
        """The sums under this spec."""
        if not spec.last_step:
            return RowTotals(spec.rows, has_ended=True)
        for name in (b"end", b"totals"):
            if (stored := await self._keys.load(name, _Stored)) and stored.holds_under(spec):
                return stored.totals
        return RowTotals(spec.rows._replace(done=spec.rows.done + spec.kept_rows))

    async def awaits_last_step(self, spec: BatchSpec) -> bool:
        """Whether the batch has a last step, which has not ended under this spec."""
        return not (await self.totals(spec)).has_ended


def _unit_rows(data: bytes | None) -> UnitRows:
    return msgspec.msgpack.decode(data or b"", type=UnitRows)
