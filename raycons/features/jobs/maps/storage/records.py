"""The data of a batch: its spec, its function, its speed, and values of any length.

`keys` lists all keys. Most kinds of records have a file of their own.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from raycons.errors import JobDeleted, NoRoom
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.execution import RECORD_BYTES
from raycons.features.jobs.maps.core.runs import SilentRun
from raycons.features.jobs.maps.core.timeline import Timeline
from raycons.features.jobs.maps.storage.checkpoint_records import CheckpointRecords
from raycons.features.jobs.maps.storage.error_records import ErrorRecords
from raycons.features.jobs.maps.storage.input_records import InputRecords
from raycons.features.jobs.maps.storage.keys import READERS, WAITERS, BatchKeys
from raycons.features.jobs.maps.storage.origin_records import OriginRecords
from raycons.features.jobs.maps.storage.result_records import ResultRecords
from raycons.features.jobs.maps.storage.row_records import RowRecords
from raycons.features.jobs.maps.storage.run_records import RunRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec, inputs_replaced_error
from raycons.features.kv.parts import get_parts, put_parts
from raycons.features.kv.transactions import Condition, Step
from raycons.runtime.client.shell import AsyncClient
from raycons.util.error_groups import ErrorGroup

SEPARATE_BYTES = 1000  # a longer selection or function is stored outside the spec

_selections: WeakValueDictionary[tuple[str, int, bytes], UnitSelection] = WeakValueDictionary()


class Throughput(msgspec.Struct, frozen=True):
    """How fast a batch runs."""

    units_per_s: float = 0.0
    blocked_reason: str = msgspec.field(default="", name="trouble")  # why no unit can run
    durations: Durations = msgspec.field(default_factory=Durations)
    straggler: tuple[int, float] | None = None  # the oldest one's unit, and its age in seconds
    silent: list[SilentRun] = []
    retries: tuple[ErrorGroup, ...] = ()  # of the last minute; see `RetryTracker`
    stall: str = ""  # why no unit succeeds, although units run


FULL_DISKS = Throughput(
    blocked_reason="the disks of the cluster are full: add space or delete data"
)


class BatchRecords:
    """The data of one batch."""

    def __init__(self, client: AsyncClient, id: str, *, is_draft: bool = False) -> None:
        self.id = id
        keys = self._keys = BatchKeys(client, id, is_draft=is_draft)
        self.inputs, self.results = InputRecords(keys), ResultRecords(keys)
        self.runs, self.checkpoints = RunRecords(keys), CheckpointRecords(keys)
        self.rows, self.origins = RowRecords(keys), OriginRecords(keys)
        self.errors = ErrorRecords(keys)
        self._kv = keys.kv
        self._part_bytes = client.settings.max_value_bytes
        # Inputs and results are stored together as soon as they have so many bytes. A longer one is
        # stored in parts, so that the record stays within the limit.
        self.record_bytes = min(RECORD_BYTES, self._part_bytes // 4)

    def end_draft(self) -> None:
        self._keys.end_draft()

    # --- values of any length ---------------------------------------------------------------------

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
            raise self._keys.deleted_error()
        return value

    async def pack(self, value: bytes) -> bytes:
        """What stands for a value of any length in other records."""
        is_short = len(value) <= self.record_bytes
        return inline_value(value) if is_short else await self.put_large(value)

    async def pack_separately(self, value: bytes) -> bytes:
        """What stands for a value in the spec, which has to stay short."""
        return inline_value(value) if len(value) <= SEPARATE_BYTES else await self.put_large(value)

    async def delete_large(self, packed: bytes) -> None:
        """Delete a value that nothing stands for any more."""
        if packed and inlined_value(packed) is None:
            token, _ = msgspec.msgpack.decode(packed[1:], type=tuple[str, int])
            await self._keys.write([self._kv.op.delete_range(prefix=self._parts(token))])

    async def unpack(self, packed: bytes) -> bytes:
        """The value that `packed` stands for."""
        value = inlined_value(packed)
        return await self.get_large(packed) if value is None else value

    def _parts(self, token: str) -> bytes:
        return self._keys.data + f"long/{token}/".encode()

    async def _put_part(self, key: bytes, part: bytes) -> None:
        await self._keys.write([self._kv.op.put(key, part)])

    # --- the spec ---------------------------------------------------------------------------------

    async def read_spec(self) -> tuple[int, BatchSpec]:
        """The spec, and the revision that has stored it. Raises JobDeleted."""
        entry = await self._kv.get_entry(self._keys.owner)
        if entry is None:
            raise self._keys.deleted_error()
        return entry.mod_revision, msgspec.msgpack.decode(entry.value or b"", type=BatchSpec)

    async def update_spec(self, change: Callable[[BatchSpec], BatchSpec]) -> BatchSpec:
        """Replace the spec by `change(spec)`; raises JobDeleted."""
        while True:
            revision, before = await self.read_spec()
            changed = change(before)
            if changed == before or await self._keys.replace_spec(changed, revision):
                return changed

    async def set_in_spec(self, **fields: Any) -> None:
        """Give these fields of the spec new values; raises JobDeleted."""
        await self.update_spec(lambda now: msgspec.structs.replace(now, **fields))

    async def function(self) -> tuple[str, bytes]:
        """The present `BatchSpec.program`, and its function."""
        spec, function = await self._spec_and_value(lambda each: each.function)
        return spec.program, function

    async def revision(self) -> int:
        return (await self._kv.range(prefix=self._keys.owner, limit=1, counted=False)).revision

    async def read_full_spec(self) -> BatchSpec:
        """The spec with its selection inside, where no later start can delete that."""
        spec, selection = await self._spec_and_value(lambda each: each.selection or b"=")
        if not spec.is_keyed:
            return spec
        return msgspec.structs.replace(spec, selection=inline_value(selection))

    async def _spec_and_value(self, part: Callable[[BatchSpec], bytes]) -> tuple[BatchSpec, bytes]:
        """The spec, and the value that a part of it stands for. Raises JobDeleted."""
        while True:
            _, spec = await self.read_spec()
            with suppress(JobDeleted):  # another program has just replaced it
                return spec, await self.unpack(part(spec))

    async def selection(self, spec: BatchSpec) -> UnitSelection:
        """The units of the inputs; raises JobDeleted, and InputsReplaced after a change."""
        if not spec.is_keyed:
            return UnitSelection([(0, spec.total)])
        try:
            return UnitSelection.decode(await self.unpack(spec.selection))
        except JobDeleted:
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

    async def has_work(self, spec: BatchSpec) -> bool:
        """Whether some units have no result, or the last step has not ended."""
        missing = await self.results.missing(await self.scheduled(spec))
        return bool(missing) or await self.rows.awaits_last_step(spec)

    async def wait_for_spec(self, revision: int) -> bool:
        """Wait until it is stored after this revision; False: some seconds have passed without."""
        return await self._keys.wait_for_change(self._keys.owner, revision)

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
        entry = await self._kv.get_entry(self._keys.data + b"code")
        return (0, None) if entry is None else (entry.mod_revision, entry.value)

    def has_code(self, revision: int) -> Condition:
        """The condition that `code` still returns this revision."""
        return self._kv.key(self._keys.data + b"code").mod_revision == revision

    def code_update(self, code: bytes) -> Step:
        """The step that stores that record."""
        return self._kv.op.put(self._keys.data + b"code", code)

    async def put_first_code(self, code: bytes) -> None:
        """Store that record for a draft."""
        await self._keys.write([self.code_update(code)])

    async def put_code(
        self, code: bytes | None, revision: int, spec: BatchSpec, described_at: int
    ) -> bool:
        """Replace that record, unless `code` is None, and the spec.

        Returns False unless the present ones were stored by `revision` and `described_at`.
        """
        steps = [] if code is None else [self.code_update(code)]
        return await self._keys.replace_spec(spec, described_at, [self.has_code(revision)], steps)

    # --- speed and pauses -------------------------------------------------------------------------

    async def put_throughput(self, throughput: Throughput) -> None:
        """Store the throughput. Full disks accept only deletions, so none stands for them."""
        try:
            await self._keys.store(b"pace", throughput)
        except NoRoom:
            await self._kv.delete(self._keys.data + b"pace")

    async def throughput(self) -> Throughput:
        return await self._keys.load(b"pace", Throughput) or FULL_DISKS

    async def put_timeline(self, timeline: Timeline) -> None:
        await self._keys.store(b"timeline", timeline)

    async def timeline(self) -> Timeline:
        return await self._keys.load(b"timeline", Timeline) or Timeline()

    async def put_pause_failure(self, reason: str, failure: bytes) -> None:
        """Store the error for which the batch will be paused with this reason."""
        await self._keys.store(b"pause", (reason, await self.pack(failure)))

    async def pause_failure(self, reason: str) -> bytes:
        """The error that was stored with this reason; b"": none."""
        found = await self._keys.load(b"pause", tuple[str, bytes])
        return await self.unpack(found[1]) if found and found[0] == reason else b""


def inline_value(value: bytes) -> bytes:
    """What stands for a value and contains it."""
    return b"=" + value


def is_inlined(packed: bytes) -> bool:
    """Whether `packed` has its value inside; unlike `inlined_value`, this copies nothing."""
    return packed[:1] == b"="


def inlined_value(packed: bytes) -> bytes | None:
    """The value, if `packed` has it inside; None: it is stored in parts."""
    return packed[1:] if packed[:1] == b"=" else None
