"""The views of one batch: its page, a group of its failures, and a unit."""

import ast
import asyncio
import time
from contextlib import suppress
from typing import Any

from raycons.aio import AsyncJob
from raycons.dashboard import documents as doc
from raycons.dashboard import listings
from raycons.dashboard.cache import CostlyReading
from raycons.dashboard.failures import FailedRows, FailedUnits
from raycons.dashboard.listings import ROWS, SLOW_S, TIMEOUT_S, converted
from raycons.dashboard.parameters import Missing, Query
from raycons.dashboard.values import as_text, plain_text
from raycons.errors import BadArgument, Unavailable
from raycons.features.jobs.map_batches.handle import AsyncFileJob
from raycons.features.jobs.maps.handle import retry_until_timeout
from raycons.features.jobs.maps.inputs.digests import key_digest
from raycons.features.jobs.maps.units import StoredUnit, UnitReader
from raycons.util.formatting import brief
from raycons.util.masking import masked
from raycons.util.structs import struct_from

MAX_RUNNING = 20  # units that are shown
MAX_LATEST = 10  # results
MAX_LITERAL = 1000  # characters


class BatchViews:
    """Keeps what is costly to read of a batch, for as long as that has the same inputs."""

    def __init__(self, batch: AsyncJob[Any], progress: doc.BatchRow) -> None:
        self.reader, self._progress = UnitReader(batch), progress
        self.inputs_id = self.reader.inputs_id
        self._failures = (
            FailedRows(batch, batch.output)
            if isinstance(batch, AsyncFileJob)
            else FailedUnits(batch)
        )
        self._latest = CostlyReading(self._read_latest, max_rest_s=TIMEOUT_S)
        self._numbers: dict[tuple[str, int], int | None] = {}  # by a key's text, and the total

    def update(self, batch: AsyncJob[Any], progress: doc.BatchRow) -> None:
        before = self.reader.retries_id
        self.reader, self._failures.batch, self._progress = UnitReader(batch), batch, progress
        if self.reader.retries_id != before:  # as many units may have failed with other errors
            self.expire()

    def expire(self) -> None:
        """Read the failures again, because a retry may have changed them."""
        self._failures.reading.expire()

    def close(self) -> None:
        self._failures.reading.cancel()
        self._latest.cancel()

    async def batch(self, query: Query) -> doc.Batch:
        batch, progress = self.reader.batch, self._progress
        load = listings.shard_text if progress.output else listings.input_text
        running, durations, failures, latest, (done, failed) = await asyncio.gather(
            batch.running(MAX_RUNNING, load=load, timeout=TIMEOUT_S),
            batch.durations(timeout=TIMEOUT_S),
            self._failures.groups(progress.failed),
            self._latest_results(),
            self._rates(),
        )
        return doc.Batch(
            progress=progress,
            units_per_second=done,
            failures_per_second=failed,
            running=converted(running, doc.Unit),
            failures=failures,
            latest=latest,
            has_keys=self.reader.has_keys,
            durations=durations.buckets(),
            median_s=durations.quantile(0.5),
            failures_error=self._failures_error,
        )

    async def failures(self, query: Query) -> doc.Failures:
        """A page of the failures of one group."""
        id, progress = query.text("group"), self._progress
        after = query.number("after") if "after" in query else None
        groups = await self._failures.groups(progress.failed)
        group = next((each for each in groups if each.id == id), None)
        if group is None:
            if progress.failed and self._failures.reading.value is None:
                raise Unavailable(self._failures_error or "Still reading the failures…")
            raise Missing(f"This group no longer has any failed {progress.noun}s.")
        found, following = await self._failures.page(id, after)
        return doc.Failures(progress=progress, group=group, units=found, next=following)

    async def unit(self, query: Query) -> doc.UnitDetails:
        reader = self.reader
        number = await self._number_of(query["key"]) if "key" in query else query.number("number")
        found = await retry_until_timeout(lambda: reader.unit(number), SLOW_S)
        if found is None:
            raise Missing(f"There is no unit {number}: the job has {reader.batch.total:,}.")
        return _unit_details(reader, found, listings.ALONE)

    @property
    def _failures_error(self) -> str:
        return str(self._failures.reading.error or "")

    async def _number_of(self, key: str) -> int:
        if not self.reader.has_keys:
            raise Missing("This job has no keys: look up its units by number.")
        if (asked := (key, self.reader.batch.total)) not in self._numbers:
            if len(self._numbers) > ROWS:
                self._numbers.clear()
            self._numbers[asked] = await retry_until_timeout(
                lambda: self.reader.number_of(*_keys_of(key)), SLOW_S
            )
        if (number := self._numbers[asked]) is None:
            raise Missing(f"No input has the key {brief(masked(key))}.")
        return number

    async def _latest_results(self) -> list[doc.UnitDetails]:
        done, _, _ = self._latest.value or (0, 0.0, [])
        await self._latest.follow(TIMEOUT_S, has_changed=done != self._progress.done)
        _, read_at, latest = self._latest.value or (0, 0.0, [])
        return [each.older_by(time.monotonic() - read_at) for each in latest]

    async def _read_latest(self) -> tuple[int, float, list[doc.UnitDetails]]:
        done, reader = self._progress.done, self.reader
        found = await retry_until_timeout(lambda: reader.latest(MAX_LATEST), SLOW_S)
        rows = [_unit_details(reader, each, listings.IN_A_ROW) for each in found]
        return done, time.monotonic(), rows

    async def _rates(self) -> tuple[doc.Series, doc.Series]:
        """Of the units that are done, and of those that fail."""
        rates = (await retry_until_timeout(self.reader.timeline, TIMEOUT_S)).rates()
        end_s = rates[-1][0] if rates else 0.0
        return (
            [(round(at - end_s, 1), round(done, 3)) for at, done, _ in rates],
            [(round(at - end_s, 1), round(failed, 3)) for at, _, failed in rates],
        )


def _keys_of(text: str) -> list[object]:
    """The keys that a person may mean by this text.

    >>> _keys_of("ada"), _keys_of("7"), _keys_of("('a.pdf', 7)"), _keys_of("[7]")
    (['ada'], ['7', 7], ["('a.pdf', 7)", ('a.pdf', 7)], ['[7]'])
    """
    if len(text) <= MAX_LITERAL:
        with suppress(ValueError, TypeError, SyntaxError, MemoryError, RecursionError, BadArgument):
            key_digest(literal := ast.literal_eval(text))
            return [text, literal]
    return [text]


def _unit_details(reader: UnitReader, unit: StoredUnit, max_length: int) -> doc.UnitDetails:
    is_shard = isinstance(reader.batch, AsyncFileJob)  # whose results are in files
    input = as_text(unit.pickled_input, max_length) if unit.pickled_input else "<a large input>"
    result = as_text(unit.pickled_result, max_length) if unit.pickled_result else "<a large result>"
    key = unit.key if isinstance(unit.key, str) else repr(unit.key)
    return struct_from(
        doc.UnitDetails,
        unit,
        batch=reader.batch.name,
        is_shard=is_shard,
        key=None if unit.key is None else plain_text(key, max_length),
        input=listings.shard_text(unit.pickled_input) if is_shard else input,
        result=result if unit.state == "done" and not is_shard else None,
        error=plain_text(unit.error, max_length),
        traceback=listings.traceback_text(unit.traceback),
        age_s=unit.age_s if unit.stored_at is None else max(time.time() - unit.stored_at, 0.0),
    )
