"""Reads the results of a batch while it runs, in the order of its inputs or as they come.

    reader = OrderedReader(records, spec)
    while results := await reader.next(): ...

A reader holds the results of a few records at a time. A call of `next` that was cancelled can be
repeated.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from functools import cached_property

from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import ResultRecord, UnitResult
from raycons.features.jobs.maps.liveness import LivenessCheck, OnSpec
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec

KEPT_BYTES = 32 << 20  # of results that were read before those of earlier inputs

ResultList = list[tuple[int, UnitResult]]  # by unit


class _PendingResults:
    """The results of the inputs, each of which is taken once."""

    def __init__(
        self, records: BatchRecords, selection: UnitSelection, on_spec: OnSpec | None
    ) -> None:
        self.units = selection.units
        self.liveness = LivenessCheck(records, selection, on_spec)
        self.count_left = selection.total
        self._left = {**selection.pages}

    def extend(self, selection: UnitSelection) -> bool:
        """Want these units, too, after the others; returns whether some are new."""
        before = self.liveness.selection
        added = selection.without(before.pages)
        for page, units in added.items():
            self._left[page] = self._left.get(page, 0) | units
            self.count_left += units.bit_count()
        self.liveness.selection = before.joined(selection)
        self.units = self.liveness.selection.units
        vars(self).pop("positions", None)
        return bool(added)

    @cached_property
    def positions(self) -> dict[int, int]:
        """The numbers of the inputs, by unit."""
        return {unit: number for number, unit in enumerate(self.units)}

    def pending_in(self, record: ResultRecord) -> ResultList:
        """Those in a record that were not taken."""
        left = self._left.get(record.first // PAGE, 0) >> record.first % PAGE
        return [
            (record.first + position, result)
            for position, result in enumerate(record.results)
            if left >> position & 1
        ]

    def mark_delivered(self, results: Iterable[tuple[int, UnitResult]]) -> None:
        for unit, _ in results:
            self._left[unit // PAGE] ^= 1 << unit % PAGE
            self.count_left -= 1


class ResultReader(ABC):
    """Reads all results of a batch, each once."""

    on_spec: OnSpec | None = None  # see `LivenessCheck`

    def __init__(self, records: BatchRecords, spec: BatchSpec) -> None:
        self._records = records
        self._spec = spec
        self._wanted: _PendingResults | None = None

    async def next(self) -> ResultList:
        """The next results, as soon as there are some; [] at the end.

        Raises JobDeleted, JobCancelled or InputsReplaced if they will not come.
        """
        if self._wanted is None:
            selection = await self._records.selection(self._spec)
            self._wanted = _PendingResults(self._records, selection, self.on_spec)
        while not (results := await self._next(self._wanted)) and self._spec.is_open:
            await self._follow_inputs(self._wanted)
        return results

    @property
    def is_finished(self) -> bool:
        return not (self._wanted is None or self._wanted.count_left or self._spec.is_open)

    @property
    def name(self) -> str:
        return self._spec.name

    def position_of(self, unit: int) -> int:
        """The position in the list of inputs, from 0, of a unit that `next` has returned."""
        assert self._wanted is not None
        return self._wanted.positions[unit] if self._spec.is_keyed else unit

    async def next_result_of(self, unit: int) -> UnitResult:
        """The next result of a unit whose result was removed after `next` had returned it."""
        assert self._wanted is not None
        while (record := await self._records.results.record_with(unit)) is None:
            if not await self._records.results.wait_for(unit):
                await self._wanted.liveness.check()
        return record.results[unit - record.first]

    async def _follow_inputs(self, wanted: _PendingResults) -> None:
        """Wait for a while for more inputs, which another program reads."""
        revision = await self._records.revision()
        spec = await self._records.read_full_spec()
        has_more = wanted.extend(await self._records.selection(spec))
        self._spec = spec
        if spec.is_open and not has_more:
            if not await self._records.wait_for_spec(revision):
                await wanted.liveness.check()

    @abstractmethod
    async def _next(self, wanted: _PendingResults) -> ResultList: ...


class OrderedReader(ResultReader):
    """Reads the results in the order of the inputs."""

    def __init__(self, records: BatchRecords, spec: BatchSpec) -> None:
        super().__init__(records, spec)
        self._position = 0  # the next input
        self._kept: dict[int, UnitResult] = {}  # of later inputs, by unit
        self._kept_bytes = 0
        self._end = 0  # the unit after those that were fetched last
        self._recorded_until = 0  # the first unit without a result, at the last look

    async def _next(self, wanted: _PendingResults) -> ResultList:
        while self._position < len(wanted.units):
            if results := self._take(wanted):
                return results
            unit = wanted.units[self._position]
            if not await self._fetch(wanted, unit):
                if not await self._records.results.wait_for(unit):
                    await wanted.liveness.check()
        return []

    def _take(self, wanted: _PendingResults) -> ResultList:
        """The results of the next inputs that were fetched."""
        results: ResultList = []
        for unit in wanted.units[self._position : self._position + PAGE]:
            if unit not in self._kept:
                break
            results.append((unit, self._kept.pop(unit)))
            self._kept_bytes -= len(results[-1][1].data)
        self._position += len(results)
        wanted.mark_delivered(results)
        return results

    async def _fetch(self, wanted: _PendingResults, unit: int) -> bool:
        """Fetch the result of a unit, and those beside it; returns whether there is one."""
        records: list[ResultRecord] = []
        if unit == self._end:
            # Ask the done bitmaps first: records beyond a gap would be fetched again and again.
            if unit >= self._recorded_until:
                self._recorded_until = await self._records.results.recorded_until(unit)
            if unit == self._recorded_until:
                return False
            records = await self._records.results.records_from(unit, self._recorded_until)
        if not records:  # failed units that ran again may have their results in another record
            record = await self._records.results.record_with(unit)
            if record is None:
                return False
            records = [record]
        if self._kept_bytes > KEPT_BYTES:
            self._kept, self._kept_bytes = {}, 0
        for record in records:
            for other, result in wanted.pending_in(record):
                if other not in self._kept:
                    self._kept[other] = result
                    self._kept_bytes += len(result.data)
            self._end = record.first + len(record.results)
        return True


class AsCompletedReader(ResultReader):
    """Reads the results in the order in which they were stored."""

    def __init__(self, records: BatchRecords, spec: BatchSpec) -> None:
        super().__init__(records, spec)
        self._news = records.results.feed()

    async def _follow_inputs(self, wanted: _PendingResults) -> None:
        self._news = self._records.results.feed()  # it has passed over the results of later inputs
        await super()._follow_inputs(wanted)

    async def _next(self, wanted: _PendingResults) -> ResultList:
        while wanted.count_left:
            record = await self._news.next()
            if record is None:
                await wanted.liveness.check()
            elif results := wanted.pending_in(record):  # failed units that ran again come once more
                wanted.mark_delivered(results)
                return results
        return []
