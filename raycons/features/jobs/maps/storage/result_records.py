"""The stored results of a batch, and the done bitmaps that every change of them has to match."""

from collections import deque
from collections.abc import AsyncIterator, Iterable
from typing import NamedTuple

from raycons.errors import Compacted
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap
from raycons.features.jobs.maps.core.execution import ResultRecord, StoreResults, UnitResult
from raycons.features.jobs.maps.core.summary import PageSummary
from raycons.features.jobs.maps.storage.encoding import decode_list, encode_list
from raycons.features.jobs.maps.storage.keys import BatchKeys, Records, unit_of_key
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.kv.entries import Entries, Entry
from raycons.features.kv.transactions import Condition, Step
from raycons.features.kv.watch import AsyncWatch

RECORDS_PER_BATCH = 8  # that a reader fetches, each with some hundred KB
PAGES_AHEAD = 32  # whose done bitmaps a reader fetches at once


class PageState(NamedTuple):
    """The done bitmap of a page, and the revision of the store that wrote it; 0: none has."""

    revision: int
    bitmap: DoneBitmap


class ResultRecords(Records):
    """The results of one batch."""

    async def page(self, page: int) -> PageState:
        """Which units of a page have a result."""
        return _state(await self._kv.get_entry(self._page_key(page)))

    async def pages(self, first: int = 0, end: int | None = None) -> dict[int, DoneBitmap]:
        """The done bitmap of all pages with a result, or of those from `first` to before `end`."""
        stop = self._keys.data + b"pages0" if end is None else self._page_key(end)
        found = await self._kv.range(start=self._page_key(first), end=stop)
        return {unit_of_key(entry.key): _state(entry).bitmap for entry in found}

    async def last_pages(self, limit: int, end: int | None = None) -> dict[int, DoneBitmap]:
        """The done bitmaps of the last pages with a result, or those before `end`; descending."""
        stop = self._keys.data + b"pages0" if end is None else self._page_key(end)
        found = await self._kv.range(
            start=self._page_key(0), end=stop, limit=limit, descending=True, counted=False
        )
        return {unit_of_key(entry.key): _state(entry).bitmap for entry in found}

    async def summary(self) -> PageSummary:
        """The last stored summary, which may no longer hold."""
        return await self._keys.load(b"summary", PageSummary) or PageSummary()

    async def put_summary(self, summary: PageSummary) -> None:
        await self._keys.store(b"summary", summary)

    async def missing(self, selection: UnitSelection) -> dict[int, int]:
        """The sets of the selected units without a result, by page."""
        return selection.without(
            {page: each.recorded for page, each in (await self.pages()).items()}
        )

    async def store(
        self,
        page: int,
        before: PageState,
        change: StoreResults,
        conditions: Iterable[Condition] = (),
        steps: Iterable[Step] = (),
    ) -> tuple[bool, PageState]:
        """Store results, and take the steps, if the page is still in the state `before`.

        Returns whether it was and the conditions held, and the state now. Raises JobDeleted.
        """
        kv, key = self._kv, self._page_key(page)
        steps = [kv.op.put(key, change.bitmap.encode()), *steps]
        for first, results in change.records:
            value = encode_list([(result.data, result.failed) for result in results])
            steps.append(kv.op.put(self._keys.unit_key("out", first), value))
        is_same = kv.key(key).mod_revision == before.revision
        done = await self._keys.write_if([*conditions, is_same], steps, kv.op.get(key))
        if done.succeeded:
            return True, PageState(done.revision, change.bitmap)
        entry = done.results[1]
        assert isinstance(entry, Entry | None)
        return False, _state(entry)

    async def recorded_until(self, first: int) -> int:
        """The first unit from `first` on without a result; it looks only some pages ahead."""
        page, offset = divmod(first, PAGE)
        pages = await self.pages(page, page + PAGES_AHEAD)
        while page in pages:
            missing = ~(pages[page].recorded >> offset)
            offset += (missing & -missing).bit_length() - 1
            if offset < PAGE:
                break
            page, offset = page + 1, 0
        return page * PAGE + offset

    async def records_from(self, first: int, end: int | None = None) -> list[ResultRecord]:
        """Some records that follow one another from the one that begins with unit `first`.

        None of them begins with the unit `end`, or a later one.
        """
        stop = self._keys.data + b"out0" if end is None else self._keys.unit_key("out", end)
        records: list[ResultRecord] = []
        for entry in await self._read_records(first, stop):
            if unit_of_key(entry.key) != first:
                break  # the next one is not there yet
            records.append(_record(entry.key, entry.value))
            first += len(records[-1].results)
        return records

    async def record_with(self, unit: int) -> ResultRecord | None:
        """The record that has the result of a unit."""
        found = await self._keys.last_entry("out", unit // PAGE * PAGE, unit)
        record = ResultRecord(0, []) if found is None else _record(found.key, found.value)
        return record if unit < record.first + len(record.results) else None

    async def records_of(self, page: int) -> AsyncIterator[tuple[int, ResultRecord]]:
        """All records of a page, with the revisions that stored them."""
        first = page * PAGE
        while True:
            found = await self._read_records(first, self._keys.unit_key("out", (page + 1) * PAGE))
            for entry in found:
                record = _record(entry.key, entry.value)
                yield entry.mod_revision, record
                first = record.first + len(record.results)
            if len(found) < RECORDS_PER_BATCH:
                return

    async def _read_records(self, first: int, end: bytes) -> Entries[bytes]:
        """The next few records, from unit `first` to before the key `end`."""
        start = self._keys.unit_key("out", first)
        return await self._kv.range(start=start, end=end, limit=RECORDS_PER_BATCH, counted=False)

    async def replace(
        self,
        page: int,
        before: PageState,
        change: StoreResults,
        first: int,
        revision: int,
        *conditions: Condition,
    ) -> tuple[bool, PageState]:
        """Store results instead of the record that begins with the unit `first`.

        As `store`; the record must be the one that `revision` has stored.
        """
        key = self._keys.unit_key("out", first)
        steps = (
            [] if any(each.first == first for each in change.records) else [self._kv.op.delete(key)]
        )
        is_same = self._kv.key(key).mod_revision == revision
        return await self.store(page, before, change, [is_same, *conditions], steps)

    async def clear(self, page: int, before: PageState, condition: Condition) -> bool:
        """Delete all results of a page; as `store`."""
        start, end = (self._keys.unit_key("out", each * PAGE) for each in (page, page + 1))
        step, change = (
            self._kv.op.delete_range(start=start, end=end),
            StoreResults(DoneBitmap(), []),
        )
        is_done, _ = await self.store(page, before, change, [condition], [step])
        return is_done

    async def wait_for(self, unit: int) -> bool:
        """Wait until a unit has a result, or its page has others.

        Returns False if some seconds have passed without any.
        """
        key = self._page_key(unit // PAGE)
        found = await self._kv.range(prefix=key, counted=False)
        if found and _state(found[0]).bitmap.recorded >> unit % PAGE & 1:
            return True
        return await self._keys.wait_for_change(key, found.revision)

    def feed(self) -> ResultFeed:
        """All records, in the order in which they were stored."""
        return ResultFeed(self._keys)

    def _page_key(self, page: int) -> bytes:
        return self._keys.unit_key("pages", page)


def _state(entry: Entry[bytes] | None) -> PageState:
    if entry is None:
        return PageState(0, DoneBitmap())
    return PageState(entry.mod_revision, DoneBitmap.decode(entry.value or b""))


def _record(key: bytes, value: bytes | None) -> ResultRecord:
    return ResultRecord(unit_of_key(key), decode_list(value or b"", list[UnitResult]))


class ResultFeed:
    """Follows the records of a batch. Each is returned at least once."""

    def __init__(self, keys: BatchKeys) -> None:
        self._kv, self._prefix, self._timeout_s = keys.kv, keys.data + b"out/", keys.check_s
        self._unread: deque[Entry[bytes]] = deque()
        self._after: bytes | None = self._prefix  # the last key of those that were there at first
        self._revision = 0  # of the first look
        self._watch: AsyncWatch[bytes] | None = None

    async def next(self) -> ResultRecord | None:
        """The next record; None: some seconds have passed without one."""
        while True:
            if self._unread:
                entry = self._unread.popleft()
                return _record(entry.key, entry.value)
            if self._after is not None:
                await self._read_existing(self._after)
                continue
            if self._watch is None:
                self._watch = self._kv.watch(
                    self._prefix, after=self._revision, timeout=self._timeout_s
                )
            try:
                if not self._watch.fetched and not await self._watch.fetch():
                    return None
                change = self._watch.take()
            except Compacted:  # so look at all of them again
                self._after, self._revision, self._watch = self._prefix, 0, None
                continue
            if change.value is not None:
                return _record(change.key, change.value)

    async def _read_existing(self, after: bytes) -> None:
        start, end = after + b"\0", self._prefix[:-1] + b"0"
        found = await self._kv.range(start=start, end=end, limit=RECORDS_PER_BATCH, counted=False)
        self._revision = self._revision or found.revision
        self._unread.extend(found)
        self._after = found[-1].key if len(found) == RECORDS_PER_BATCH else None
