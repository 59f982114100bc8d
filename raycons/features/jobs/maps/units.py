"""Single units of a batch, and its latest results, for programs that must not run its pickles.

The work does not grow with the batch, except that the search for a key reads all digests.
"""

import asyncio
from typing import Any, Literal, NamedTuple

from raycons.features.jobs.maps.core.bitmaps import PAGE, offsets_of
from raycons.features.jobs.maps.core.execution import ResultRecord, UnitResult
from raycons.features.jobs.maps.core.timeline import Timeline
from raycons.features.jobs.maps.handle import AsyncJob
from raycons.features.jobs.maps.inputs.digests import DIGEST_BYTES, key_digest
from raycons.features.jobs.maps.provenance import Provenance
from raycons.features.jobs.maps.running_units import running_units
from raycons.features.jobs.maps.storage.origin_records import Origin
from raycons.features.jobs.maps.storage.outcomes import failure_text
from raycons.features.jobs.maps.storage.plans import read_plan
from raycons.features.jobs.maps.storage.records import inlined_value
from raycons.features.jobs.maps.storage.selection import UnitSelection

MAX_LATEST_PAGES = 4  # that are searched for the latest results


class StoredUnit(NamedTuple):
    """What the cluster has of a unit. A pickle is empty if it is stored in parts."""

    number: int  # in the order of the inputs, from 0
    state: Literal["waiting", "running", "done", "failed"]
    pickled_input: bytes
    key: object = None  # None: it has none, or an earlier release has stored only its digest
    pickled_result: bytes = b""
    error: str = ""  # the name of the exception's class, and its message
    traceback: str = ""
    attempts: int | None = None  # that have begun; None: an earlier release has stored the result
    host: str = ""  # of the last attempt, unless the unit waits
    pid: int = 0
    stored_at: float | None = None  # the result, in seconds since the epoch
    age_s: float | None = None  # of the attempt that runs
    code_version: str = ""  # of the result, or else the present one; "": it is changing
    is_other_code: bool = False  # whether the batch has another version now


class UnitReader:
    """Reads the units of one batch. Its methods raise JobDeleted."""

    def __init__(self, batch: AsyncJob[Any]) -> None:
        self.batch = batch
        self._records = batch._records

    @property
    def has_keys(self) -> bool:
        """Whether the user has given its inputs keys."""
        return self.batch._spec.is_keyed and not self.batch._spec.has_rows

    @property
    def inputs_id(self) -> tuple[str, bytes]:
        """Changes when the units get other numbers; not when more inputs follow."""
        spec = self.batch._spec
        return self._records.id, b"" if spec.is_open else spec.selection

    @property
    def retries_id(self) -> tuple[bytes, int]:
        """Changes when failed units get another try."""
        return self.batch._spec.tries, self.batch._spec.redone

    async def timeline(self) -> Timeline:
        """The units, or rows, that have ended over time."""
        return await self._records.timeline()

    async def number_of(self, *keys: object) -> int | None:
        """The number of the input with the first of these keys that some input has."""
        if not self.has_keys or await self._records.inputs.lacks_keys():
            return None
        selection, step = await self.batch._selection(), 2 * DIGEST_BYTES
        units: dict[bytes, int | None] = dict.fromkeys(map(key_digest, keys))
        first = 0
        async for digests in self._records.inputs.digests(0):
            for wanted in [each for each in units if each in digests]:
                for unit, at in enumerate(range(DIGEST_BYTES, len(digests), step), first):
                    # An input that has changed has left another unit with its key.
                    if digests.startswith(wanted, at) and unit in selection:
                        units[wanted] = unit
            if next(iter(units.values())) is not None:
                break
            first += len(digests) // step
        return next((selection.position(it) for it in units.values() if it is not None), None)

    async def unit(self, number: int) -> StoredUnit | None:
        """The unit of the input with this number; None: there are fewer inputs."""
        if (unit := (await self.batch._selection()).unit_at(number)) is None:
            return None
        inputs, record, provenance = await asyncio.gather(
            self._inputs([unit]),
            self._records.results.record_with(unit),
            Provenance.unless_changing(self._records),
        )
        found = StoredUnit(number, "waiting", *inputs[unit])
        if provenance is not None:
            version = provenance.version_of(unit)
            found = found._replace(
                code_version=version.label, is_other_code=not provenance.is_present(version)
            )
        if record is None:
            return await self._without_result(found, unit)
        origins = self._records.origins.of_page(unit // PAGE)
        origin = await anext((each async for each in origins if unit in each), None)
        return await self._with_result(found, unit, record.results[unit - record.first], origin)

    async def latest(self, limit: int) -> list[StoredUnit]:
        """Units that are done, the latest first, without their version of the code.

        They are from the page that has got results last, and from the pages before it.
        """
        selection = await self.batch._selection()
        origins = await self._latest_origins(selection, limit)
        inputs, results = await asyncio.gather(self._inputs([*origins]), self._results([*origins]))
        return [
            await self._with_result(
                StoredUnit(selection.position(unit), "done", *inputs[unit]), unit, result, origin
            )
            for unit, origin in origins.items()
            if (result := results.get(unit)) and not result.failed  # else it has changed meanwhile
        ]

    async def _latest_origins(
        self, selection: UnitSelection, limit: int
    ) -> dict[int, Origin | None]:
        """By unit. Of results without an origin, those of the last inputs count as the latest."""
        results, found = self._records.results, dict[int, Origin | None]()
        last = await self._records.origins.latest_page()
        pages = await results.last_pages(MAX_LATEST_PAGES, None if last is None else last + 1)
        for page, bitmap in pages.items():
            done = bitmap.recorded & ~bitmap.failed & selection.units_in(page)
            left = {page * PAGE + offset for offset in offsets_of(done)}
            async for origin in self._records.origins.of_page(page, 5 * limit):
                listed = [unit for span in origin.spans for unit in range(*span) if unit in left]
                found |= dict.fromkeys(listed[::-1][: limit - len(found)], origin)
                left.difference_update(listed)
                if len(found) == limit or not left:
                    break
            found |= dict.fromkeys(sorted(left, reverse=True)[: limit - len(found)])
            if len(found) == limit:
                break
        return found

    async def _inputs(self, units: list[int]) -> dict[int, tuple[bytes, object]]:
        """The pickled input and the key of each unit."""
        found, first, inputs, keys = {}, 0, list[bytes](), list[Any]()
        for unit in sorted(units):
            if unit >= first + len(inputs):
                first, inputs = await self._records.inputs.stored_with(unit)
                keys = await self._records.inputs.keys(first) if self.has_keys else []
            key = keys[unit - first] if keys else None
            found[unit] = inlined_value(inputs[unit - first]) or b"", key
        return found

    async def _results(self, units: list[int]) -> dict[int, UnitResult]:
        found: dict[int, UnitResult] = {}
        for unit in units:
            if unit not in found:
                record = await self._records.results.record_with(unit) or ResultRecord(0, [])
                found |= enumerate(record.results, record.first)
        return found

    async def _with_result(
        self, found: StoredUnit, unit: int, result: UnitResult, origin: Origin | None
    ) -> StoredUnit:
        if origin is not None:
            found = found._replace(
                attempts=origin.attempts.get(unit, 1),
                host=origin.host,
                pid=origin.pid,
                stored_at=origin.stored_at,
            )
        if not result.failed:
            return found._replace(state="done", pickled_result=inlined_value(result.data) or b"")
        error, traceback = failure_text(await self._records.unpack(result.data))
        return found._replace(state="failed", error=error, traceback=traceback)

    async def _without_result(self, found: StoredUnit, unit: int) -> StoredUnit:
        # The unit has the number 0 in a selection of its own.
        for each in await running_units(self._records, UnitSelection([(unit, 1)]), skips_long=True):
            if each.number == 0:
                return found._replace(
                    state="running",
                    attempts=each.attempt,
                    host=each.host,
                    pid=each.pid,
                    age_s=each.age_s,
                )
        history = (await read_plan(self._records, unit // PAGE)).history
        return found._replace(attempts=history.tries.get(unit % PAGE, 0))
