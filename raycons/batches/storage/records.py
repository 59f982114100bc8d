"""The data of a batch, in the cluster's key-value store.

raycons/batches/made/ID              the spec; see `catalogue`
raycons/batches/data/ID/in/UNIT      the inputs from this unit on
raycons/batches/data/ID/marks/UNIT   their digests; see `inputs.digests`
raycons/batches/data/ID/keyed        it got keys later; whether all digests have them; see `keying`
raycons/batches/data/ID/pages/PAGE   the units of a page with a result; see `bitmap`
raycons/batches/data/ID/summary      the sums of the finished pages; see `summing`
raycons/batches/data/ID/out/UNIT     the results from this unit on
raycons/batches/data/ID/code         the versions of the function; see `provenance`
raycons/batches/data/ID/pace         the speed, and why it is 0 if there is a reason
raycons/batches/data/ID/pause        the error for which it was paused last; see `pauses`
raycons/batches/data/ID/planner      written by each new planner, for its revision; see `plans`
raycons/batches/data/ID/plans/PAGE   the attempts, deaths and runs of a page; see `plans`
raycons/batches/data/ID/runs/NUMBER  the status of a run that is not over quickly; see `runs`
raycons/batches/data/ID/saved/UNIT   the checkpoint of a unit; see `checkpoints`
raycons/batches/data/ID/long/TOKEN/N a part of a value that exceeds the limit
raycons/batches/readers/ID/LEASE     a program reads more inputs; see `leased_keys`
raycons/batches/waiters/ID/LEASE     a program waits for it, and it is not detached

Each write of data requires the draft or the spec in the same transaction. So nothing arrives
late for a batch that was deleted, and another one of the same name has another identity.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakValueDictionary

import msgspec

from raycons.batches.core.bitmaps import PAGE
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.durations import Durations
from raycons.batches.core.execution import RECORD_BYTES, ResultRecord, StoreResults
from raycons.batches.core.runs import RunStatus
from raycons.batches.core.summary import PageSummary
from raycons.batches.storage.encoding import (
    decode_inputs,
    decode_record,
    encode_list,
    encode_record,
    unit_of_key,
)
from raycons.batches.storage.result_feed import ResultFeed
from raycons.batches.storage.selection import UnitSelection
from raycons.batches.storage.spec import BatchSpec, inputs_replaced_error
from raycons.client.shell import AsyncClient
from raycons.errors import BatchDeleted, Compacted, NoRoom
from raycons.kv.entries import Entries, Entry
from raycons.kv.handle import AsyncKv
from raycons.kv.parts import get_parts, put_parts
from raycons.kv.transactions import Condition, Step

ROOT = b"raycons/batches/"
MADE = ROOT + b"made/"
DRAFTS = ROOT + b"drafts/"
DATA = ROOT + b"data/"
READERS = ROOT + b"readers/"
WAITERS = ROOT + b"waiters/"

RECORDS_PER_BATCH = 8  # that a reader fetches, each with some hundred KB
SEPARATE_BYTES = 1000  # a longer selection or function is stored outside the spec
DIGESTS_PER_READ = 50  # with up to 32 KB each
CHECK_S = 5.0  # the time without a result after which a reader checks that the batch exists

_selections: WeakValueDictionary[tuple[str, int, bytes], UnitSelection] = WeakValueDictionary()


class Throughput(msgspec.Struct, frozen=True):
    """How fast a batch runs."""

    units_per_s: float = 0.0
    blocked_reason: str = msgspec.field(default="", name="trouble")  # why no unit can run
    durations: Durations = msgspec.field(default_factory=Durations)
    straggler: tuple[int, float] | None = None  # the oldest one's unit, and its age in seconds


FULL_DISKS = Throughput(
    blocked_reason="the disks of the cluster are full: enlarge them, or delete data"
)


class KeysAdded(Exception):
    """The batch has got keys, and takes no more inputs without."""


class PageState(NamedTuple):
    """The done bitmap of a page, and the revision of the store that wrote it; 0: none has."""

    revision: int
    bitmap: DoneBitmap


class BatchRecords:
    """The data of one batch."""

    def __init__(self, client: AsyncClient, id: str, *, is_draft: bool = False) -> None:
        self.id = id
        self._kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        self._data = DATA + id.encode() + b"/"
        self._owner = (DRAFTS if is_draft else MADE) + id.encode()
        self._part_bytes = client.settings.max_value_bytes
        # Inputs and results are stored together as soon as they have so many bytes. A longer one is
        # stored in parts, so that the record stays within the limit.
        self.record_bytes = min(RECORD_BYTES, self._part_bytes // 4)

    def end_draft(self) -> None:
        """The draft has become a batch."""
        self._owner = MADE + self.id.encode()

    # --- values of any length ---------------------------------------------------------------------

    def inline(self, value: bytes) -> bytes | None:
        """What stands for a value in other records: itself; None: it is too long for them."""
        return inline_value(value) if len(value) <= self.record_bytes else None

    async def put_large(self, value: bytes) -> bytes:
        """Store a value in parts; returns what stands for it in other records."""
        token = secrets.token_urlsafe(9)
        count = await put_parts(self._put_part, self._parts(token), value, self._part_bytes)
        return b"@" + msgspec.msgpack.encode((token, count))

    async def get_large(self, packed: bytes) -> bytes:
        """The value that `put_large` has stored."""
        token, count = msgspec.msgpack.decode(packed[1:], type=tuple[str, int])
        value = await get_parts(self._kv, self._parts(token), count)
        if value is None:
            raise self._deleted_error()
        return value

    async def pack(self, value: bytes) -> bytes:
        """What stands for a value of any length in other records."""
        return self.inline(value) or await self.put_large(value)

    async def pack_separately(self, value: bytes) -> bytes:
        """What stands for a value in the spec, which has to stay short."""
        return inline_value(value) if len(value) <= SEPARATE_BYTES else await self.put_large(value)

    async def delete_large(self, packed: bytes) -> None:
        """Delete a value that nothing stands for any more."""
        if packed and inlined_value(packed) is None:
            token, _ = msgspec.msgpack.decode(packed[1:], type=tuple[str, int])
            await self._write([self._kv.op.delete_range(prefix=self._parts(token))])

    async def unpack(self, packed: bytes) -> bytes:
        """The value that `packed` stands for."""
        value = inlined_value(packed)
        return await self.get_large(packed) if value is None else value

    def _parts(self, token: str) -> bytes:
        return self._data + f"long/{token}/".encode()

    async def _put_part(self, key: bytes, part: bytes) -> None:
        await self._write([self._kv.op.put(key, part)])

    # --- the function and the inputs --------------------------------------------------------------

    async def function(self) -> tuple[str, bytes]:
        """The present `BatchSpec.program`, and its function."""
        spec, function = await self._spec_and_value(lambda each: each.function)
        return spec.program, function

    async def add_inputs(
        self, first: int, inputs: Sequence[bytes], digests: bytes, *, is_keyed: bool = False
    ) -> bool:
        """Store the inputs of the units from `first` on; each was `packed`.

        Returns False if another program has stored inputs there. So units are numbered without
        gaps, and a program that adds one has seen all before it. Raises KeysAdded.
        """
        kv, key = self._kv, self._unit_key("in", first)
        txn = kv.txn().when(kv.key(self._owner).version > 0, kv.key(key).version == 0)
        if not is_keyed:
            txn.when(kv.key(self._data + b"keyed").version == 0)
        txn.then(
            kv.op.put(key, encode_list(inputs)),
            kv.op.put(self._unit_key("marks", first), digests),
        )
        done = await txn.otherwise(
            kv.op.get(self._owner), kv.op.get(self._data + b"keyed")
        ).commit()
        if done.succeeded:
            return True
        owner, keyed = done.results
        if owner is None:
            raise self._deleted_error()
        if keyed is not None and not is_keyed:
            raise KeysAdded
        return False

    async def begin_keys(self, spec: BatchSpec, described_at: int) -> bool:
        """Store a spec with keys, if `described_at` has stored the present one."""
        kv = self._kv
        txn = kv.txn().when(kv.key(self._owner).mod_revision == described_at)
        txn.then(kv.op.put(self._owner, msgspec.msgpack.encode(spec)))
        return (await txn.then(kv.op.put(self._data + b"keyed", b"some")).commit()).succeeded

    async def lacks_keys(self) -> bool:
        """Whether `begin_keys` was called, and `end_keys` was not."""
        return await self._kv.get(self._data + b"keyed") == b"some"

    async def put_input_digests(self, first: int, digests: bytes) -> None:
        """Replace the digests of an `add_inputs`."""
        await self._write([self._kv.op.put(self._unit_key("marks", first), digests)])

    async def end_keys(self) -> None:
        """All digests have keys."""
        await self._write([self._kv.op.put(self._data + b"keyed", b"all")])

    async def replace_inputs(self, inputs: Mapping[int, bytes]) -> None:
        """Store other bytes of the same inputs, by unit; each was `packed`."""
        kv, left = self._kv, dict(inputs)
        while left:
            entry = await self._inputs_entry(min(left))
            stored = dict(enumerate(decode_inputs(entry), unit_of_key(entry.key)))
            value = encode_list([left.get(unit, old) for unit, old in stored.items()])
            txn = kv.txn().when(kv.key(entry.key).mod_revision == entry.mod_revision)
            if (await txn.then(kv.op.put(entry.key, value)).commit()).succeeded:
                left = {unit: new for unit, new in left.items() if unit not in stored}

    async def input_digests(self, first: int) -> AsyncIterator[bytes]:
        """The digests of the units from `first` on, which is the first of an `add_inputs`."""
        start, end = self._unit_key("marks", first), self._data + b"marks0"
        async for entry in self._kv.scan(start=start, end=end, page=DIGESTS_PER_READ):
            yield entry.value or b""

    async def inputs_with(self, unit: int) -> tuple[int, list[bytes]]:
        """The inputs that were stored together with that of `unit`, and the first one's unit."""
        entry = await self._inputs_entry(unit)
        return unit_of_key(entry.key), decode_inputs(entry)

    async def _inputs_entry(self, unit: int) -> Entry[bytes]:
        found = await self._kv.range(
            start=self._unit_key("in", 0),
            end=self._unit_key("in", unit + 1),
            limit=1,
            descending=True,
            counted=False,
        )
        if not found:
            raise self._deleted_error()
        return found[0]

    async def inputs(self, first: int, end: int) -> list[bytes]:
        """The inputs of the units from `first` to before `end`, still packed."""
        begin, found = await self.inputs_with(first)
        found = found[first - begin :]
        if len(found) < end - first:
            async for entry in self._kv.scan(
                start=self._unit_key("in", first + len(found)),
                end=self._unit_key("in", end),
                page=RECORDS_PER_BATCH,
            ):
                if unit_of_key(entry.key) != first + len(found):
                    break  # the batch was deleted meanwhile, and the history keeps none of its data
                found += decode_inputs(entry)
        if len(found) < end - first:
            raise self._deleted_error()
        return found[: end - first]

    # --- the spec ---------------------------------------------------------------------------------

    async def read_spec(self) -> tuple[int, BatchSpec]:
        """The spec, and the revision that has stored it. Raises BatchDeleted."""
        entry = await self._kv.get_entry(self._owner)
        if entry is None:
            raise self._deleted_error()
        return entry.mod_revision, msgspec.msgpack.decode(entry.value or b"", type=BatchSpec)

    async def read_full_spec(self) -> BatchSpec:
        """The spec with its selection inside, where no later start can delete that."""
        spec, selection = await self._spec_and_value(lambda each: each.selection or b"=")
        if not spec.is_keyed:
            return spec
        return msgspec.structs.replace(spec, selection=inline_value(selection))

    async def _spec_and_value(self, part: Callable[[BatchSpec], bytes]) -> tuple[BatchSpec, bytes]:
        """The spec, and the value that a part of it stands for. Raises BatchDeleted."""
        while True:
            _, spec = await self.read_spec()
            with suppress(BatchDeleted):  # another program has just replaced it
                return spec, await self.unpack(part(spec))

    async def selection(self, spec: BatchSpec) -> UnitSelection:
        """The units of the inputs; raises BatchDeleted, and InputsReplaced after a change."""
        if not spec.is_keyed:
            return UnitSelection([(0, spec.total)])
        try:
            return UnitSelection.decode(await self.unpack(spec.selection))
        except BatchDeleted:
            _, present = await self.read_spec()
            raise inputs_replaced_error(present) from None

    async def shared_selection(self, spec: BatchSpec) -> UnitSelection:
        """As `selection`, without reading it while this process still holds it.

        A monitor finds each batch anew, and a million keys in another order take a second to read.
        """
        key = self.id, spec.total, spec.selection
        found = _selections[key] = _selections.get(key) or await self.selection(spec)
        return found

    async def scheduled(self, spec: BatchSpec) -> UnitSelection:
        """The units that run: as `selection`, with those `ahead` of it."""
        first, end = spec.ahead
        selection = await self.selection(spec)
        return selection.joined(UnitSelection([(first, end - first)])) if end else selection

    async def wait_for_spec(self, revision: int) -> bool:
        """Wait until it is stored after this revision; False: some seconds have passed without."""
        with suppress(Compacted):
            async for _ in self._kv.watch(key=self._owner, after=revision, timeout=CHECK_S):
                return True
        return False

    async def has_reader(self) -> bool:
        """Whether a program reads more inputs."""
        return await self._has_program(READERS)

    async def has_waiter(self) -> bool:
        """Whether a program waits for this batch, which is not detached."""
        return await self._has_program(WAITERS)

    async def _has_program(self, kind: bytes) -> bool:
        prefix = kind + self.id.encode() + b"/"
        return bool(await self._kv.range(prefix=prefix, limit=1, counted=False))

    # --- the versions of the function -------------------------------------------------------------

    async def code_record(self) -> tuple[int, bytes | None]:
        """The record of `provenance`, after the revision that has stored it; 0: there is none."""
        entry = await self._kv.get_entry(self._data + b"code")
        return (0, None) if entry is None else (entry.mod_revision, entry.value)

    def has_code(self, revision: int) -> Condition:
        """The condition that `code` still returns this revision."""
        return self._kv.key(self._data + b"code").mod_revision == revision

    async def put_first_code(self, code: bytes) -> None:
        """Store that record for a draft."""
        await self._write([self._kv.op.put(self._data + b"code", code)])

    async def put_code(
        self, code: bytes | None, revision: int, spec: BatchSpec | None, described_at: int
    ) -> bool:
        """Replace that record, the spec, or both; None leaves one as it is.

        Returns False unless the present ones were stored by `revision` and `described_at`.
        """
        kv = self._kv
        txn = kv.txn().when(
            self.has_code(revision), kv.key(self._owner).mod_revision == described_at
        )
        if code is not None:
            txn.then(kv.op.put(self._data + b"code", code))
        if spec is not None:
            txn.then(kv.op.put(self._owner, msgspec.msgpack.encode(spec)))
        return (await txn.commit()).succeeded

    # --- results ----------------------------------------------------------------------------------

    async def page(self, page: int) -> PageState:
        """Which units of a page have a result."""
        return _state(await self._kv.get_entry(self._page_key(page)))

    async def pages(self, first: int = 0, end: int | None = None) -> dict[int, DoneBitmap]:
        """The done bitmap of all pages with a result, or of those from `first` to before `end`."""
        stop = self._data + b"pages0" if end is None else self._page_key(end)
        found = await self._kv.range(start=self._page_key(first), end=stop)
        return {unit_of_key(entry.key): _state(entry).bitmap for entry in found}

    async def summary(self) -> PageSummary:
        """The last stored summary, which may no longer hold."""
        found = await self._kv.get(self._data + b"summary")
        return PageSummary() if found is None else msgspec.msgpack.decode(found, type=PageSummary)

    async def put_summary(self, summary: PageSummary) -> None:
        """Replace the summary."""
        value = msgspec.msgpack.encode(summary)
        await self._write([self._kv.op.put(self._data + b"summary", value)])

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

        Returns whether it was and the conditions held, and the state now. Raises BatchDeleted.
        """
        kv, key = self._kv, self._page_key(page)
        txn = kv.txn().when(kv.key(self._owner).version > 0, *conditions)
        txn.when(kv.key(key).mod_revision == before.revision)
        txn.then(kv.op.put(key, change.bitmap.encode()), *steps)
        txn.then(
            *(
                kv.op.put(self._unit_key("out", each.first), encode_record(each))
                for each in change.records
            )
        )
        done = await txn.otherwise(kv.op.get(self._owner), kv.op.get(key)).commit()
        if done.succeeded:
            return True, PageState(done.revision, change.bitmap)
        owner, entry = done.results
        if owner is None:
            raise self._deleted_error()
        assert isinstance(entry, Entry | None)
        return False, _state(entry)

    async def results_from(self, first: int) -> list[ResultRecord]:
        """Some records that follow one another from the one that begins with unit `first`."""
        records: list[ResultRecord] = []
        for entry in await self._read_records(first, self._data + b"out0"):
            if unit_of_key(entry.key) != first:
                break  # the next one is not there yet
            records.append(decode_record(entry))
            first += len(records[-1].results)
        return records

    async def record_with(self, unit: int) -> ResultRecord | None:
        """The record that has the result of a unit."""
        found = await self._kv.range(
            start=self._unit_key("out", unit // PAGE * PAGE),
            end=self._unit_key("out", unit + 1),
            limit=1,
            descending=True,
            counted=False,
        )
        record = decode_record(found[0]) if found else ResultRecord(0, [])
        return record if unit < record.first + len(record.results) else None

    async def results_of(self, page: int) -> AsyncIterator[tuple[int, ResultRecord]]:
        """All records of a page, with the revisions that stored them."""
        first = page * PAGE
        while True:
            found = await self._read_records(first, self._unit_key("out", (page + 1) * PAGE))
            for entry in found:
                record = decode_record(entry)
                yield entry.mod_revision, record
                first = record.first + len(record.results)
            if len(found) < RECORDS_PER_BATCH:
                return

    async def _read_records(self, first: int, end: bytes) -> Entries[bytes]:
        """The next few records, from unit `first` to before the key `end`."""
        start = self._unit_key("out", first)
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
        key = self._unit_key("out", first)
        steps = (
            [] if any(each.first == first for each in change.records) else [self._kv.op.delete(key)]
        )
        is_same = self._kv.key(key).mod_revision == revision
        return await self.store(page, before, change, [is_same, *conditions], steps)

    async def clear(self, page: int, before: PageState, condition: Condition) -> bool:
        """Delete all results of a page; as `store`."""
        start, end = self._unit_key("out", page * PAGE), self._unit_key("out", (page + 1) * PAGE)
        steps = [self._kv.op.delete_range(start=start, end=end)]
        return (await self.store(page, before, StoreResults(DoneBitmap(), []), [condition], steps))[
            0
        ]

    async def put_throughput(self, throughput: Throughput) -> None:
        """Store the present throughput. Full disks accept only deletions, so none stands for
        them.
        """
        try:
            await self._write(
                [self._kv.op.put(self._data + b"pace", msgspec.msgpack.encode(throughput))]
            )
        except NoRoom:
            await self._kv.delete(self._data + b"pace")

    async def throughput(self) -> Throughput:
        """The last stored throughput."""
        found = await self._kv.get(self._data + b"pace")
        return FULL_DISKS if found is None else msgspec.msgpack.decode(found, type=Throughput)

    async def put_pause_failure(self, reason: str, failure: bytes) -> None:
        """Store the error for which the batch will be paused with this reason."""
        value = msgspec.msgpack.encode((reason, await self.pack(failure)))
        await self._write([self._kv.op.put(self._data + b"pause", value)])

    async def pause_failure(self, reason: str) -> bytes:
        """The error that was stored with this reason; b"": none."""
        found = await self._kv.get(self._data + b"pause")
        if found is None:
            return b""
        stored, packed = msgspec.msgpack.decode(found, type=tuple[str, bytes])
        return await self.unpack(packed) if stored == reason else b""

    async def revision(self) -> int:
        """The store's revision."""
        return (await self._kv.range(prefix=self._owner, limit=1, counted=False)).revision

    async def wait_for_result(self, unit: int) -> bool:
        """Wait until a unit has a result, or its page has others.

        Returns False if some seconds have passed without any.
        """
        key = self._page_key(unit // PAGE)
        found = await self._kv.range(prefix=key, counted=False)
        if found and _state(found[0]).bitmap.recorded >> unit % PAGE & 1:
            return True
        with suppress(Compacted):
            async for _ in self._kv.watch(key=key, after=found.revision, timeout=CHECK_S):
                return True
        return False

    def result_feed(self) -> ResultFeed:
        """All records, in the order in which they were stored."""
        return ResultFeed(self._kv, self._data + b"out/", RECORDS_PER_BATCH, CHECK_S)

    # --- runs -------------------------------------------------------------------------------------

    async def begin_planning(self) -> int:
        """Write a key; returns the revision, which no other planner gets."""
        return await self._write([self._kv.op.put(self._data + b"planner", b"")])

    async def put_plans(self, plans: Mapping[int, bytes | None], ended: Iterable[int]) -> None:
        """Store or delete the plans of some pages, and delete the statuses of these runs."""
        op, steps = self._kv.op, list[Step]()
        for page, plan in plans.items():
            key = self._unit_key("plans", page)
            steps.append(op.delete(key) if plan is None else op.put(key, plan))
        await self._write(
            [*steps, *(op.delete(self._unit_key("runs", number)) for number in ended)]
        )

    async def plans(self) -> dict[int, bytes]:
        """The stored plans, by page."""
        found = await self._kv.range(prefix=self._data + b"plans/")
        return {unit_of_key(entry.key): entry.value or b"" for entry in found}

    async def put_status(self, number: int, status: RunStatus) -> None:
        """Store the status of the run with this number."""
        await self._write(
            [self._kv.op.put(self._unit_key("runs", number), msgspec.msgpack.encode(status))]
        )

    async def status(self, number: int) -> tuple[int, RunStatus | None]:
        """The status of a run, after the revision that has stored it; 0: there is none."""
        entry = await self._kv.get_entry(self._unit_key("runs", number))
        return (0, None) if entry is None else (entry.mod_revision, _status(entry.value))

    async def statuses(self) -> dict[int, RunStatus]:
        """The statuses of all runs, by number."""
        found = await self._kv.range(prefix=self._data + b"runs/")
        return {unit_of_key(entry.key): _status(entry.value) for entry in found}

    async def follow_statuses(self, take: Callable[[int, int, RunStatus], None]) -> None:
        """Call `take` for each present and future status, after its run's number and revision."""
        while True:
            found = await self._kv.range(prefix=self._data + b"runs/")
            for entry in found:
                take(unit_of_key(entry.key), entry.mod_revision, _status(entry.value))
            with suppress(Compacted):
                async for change in self._kv.watch(self._data + b"runs/", after=found.revision):
                    if change.value is not None:
                        take(unit_of_key(change.key), change.revision, _status(change.value))

    # --- checkpoints ------------------------------------------------------------------------------

    async def with_checkpoints(self, first: int, end: int) -> set[int]:
        """The units from `first` to before `end` that have a checkpoint."""
        start, stop = self._unit_key("saved", first), self._unit_key("saved", end)
        found = await self._kv.range(start=start, end=stop, keys_only=True, counted=False)
        return {unit_of_key(entry.key) for entry in found}

    async def checkpoint(self, unit: int) -> tuple[int, bytes | None]:
        """The checkpoint of a unit, after the revision that has stored it; 0: there is none."""
        entry = await self._kv.get_entry(self._unit_key("saved", unit))
        return (0, None) if entry is None else (entry.mod_revision, entry.value)

    async def put_checkpoint(self, unit: int, checkpoint: bytes, revision: int) -> bool:
        """Store a checkpoint; returns False unless `revision` has stored the present one."""
        kv, key = self._kv, self._unit_key("saved", unit)
        txn = kv.txn().when(kv.key(self._owner).version > 0, kv.key(key).mod_revision == revision)
        done = await txn.then(kv.op.put(key, checkpoint)).otherwise(kv.op.get(self._owner)).commit()
        if not done.succeeded and done.results[0] is None:
            raise self._deleted_error()
        return done.succeeded

    def checkpoint_deletion(self, unit: int) -> Step:
        """The step that deletes the checkpoint of a unit."""
        return self._kv.op.delete(self._unit_key("saved", unit))

    # --- keys -------------------------------------------------------------------------------------

    def _unit_key(self, kind: str, unit: int) -> bytes:
        return self._data + f"{kind}/{unit:012d}".encode()

    def _page_key(self, page: int) -> bytes:
        return self._unit_key("pages", page)

    async def _write(self, steps: Iterable[Step]) -> int:
        kv = self._kv
        done = await kv.txn().when(kv.key(self._owner).version > 0).then(*steps).commit()
        if not done.succeeded:
            raise self._deleted_error()
        return done.revision

    def _deleted_error(self) -> BatchDeleted:
        return BatchDeleted(f"the batch with the identity {self.id} was deleted")


def inline_value(value: bytes) -> bytes:
    """What stands for a value and contains it."""
    return b"=" + value


def inlined_value(packed: bytes) -> bytes | None:
    """The value, if `packed` has it inside; None: it is stored in parts."""
    return packed[1:] if packed[:1] == b"=" else None


def _status(data: bytes | None) -> RunStatus:
    return msgspec.msgpack.decode(data or b"", type=RunStatus)


def _state(entry: Entry[bytes] | None) -> PageState:
    if entry is None:
        return PageState(0, DoneBitmap())
    return PageState(entry.mod_revision, DoneBitmap.decode(entry.value or b""))
