"""The stored checkpoints of a batch's units, and which save may replace one.

Saves are ordered by the numbers of their runs, which begin with a revision of the store (`plans`).
So a worker that was given up for dead cannot replace what a later attempt has saved. The numbers of
attempts would tie, because many deaths cost none.
"""

from collections.abc import AsyncIterator

import msgspec

from raycons.features.jobs.maps.core.bitmaps import from_bytes, to_bytes
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.kv.transactions import Condition, Step

CHECKPOINTS_PER_READ = 4  # each with up to 1 MB


class Checkpoint(msgspec.Struct, frozen=True, array_like=True):
    """What an attempt has saved. The numbers of runs are too large for the integers of msgpack."""

    saved_by: bytes  # the number of the last run that has saved
    changed_by: bytes  # that of the last run that has saved another value than it found
    version: bytes  # of the code that has saved it; see `provenance`
    value: bytes  # pickled

    def is_new_in(self, run_number: int) -> bool:
        """Whether this run has brought the unit forward."""
        return from_bytes(self.changed_by) == run_number


def after_save(
    before: Checkpoint | None, value: bytes, run_number: int, version: bytes = b""
) -> Checkpoint | None:
    """The checkpoint after a run has saved this value; None: a later run has saved before."""
    number = to_bytes(run_number)
    if before is not None and from_bytes(before.saved_by) > run_number:
        return None
    if before is not None and before.value == value:
        return Checkpoint(number, before.changed_by, version, value)
    return Checkpoint(number, number, version, value)


class CheckpointRecords(Records):
    """The checkpoints of one batch."""

    async def units(self, first: int, end: int) -> set[int]:
        """The units from `first` to before `end` that have a checkpoint."""
        start, stop = self._key(first), self._key(end)
        found = await self._kv.range(start=start, end=stop, keys_only=True, counted=False)
        return {unit_of_key(entry.key) for entry in found}

    async def get(self, unit: int) -> tuple[int, Checkpoint | None]:
        """The checkpoint of a unit, after the revision that has stored it; 0: there is none."""
        entry = await self._kv.get_entry(self._key(unit))
        return (0, None) if entry is None else (entry.mod_revision, _decode(entry.value))

    async def scan(self) -> AsyncIterator[tuple[int, Checkpoint]]:
        """All checkpoints, each after its unit."""
        prefix = self._keys.data + b"saved/"
        async for entry in self._kv.scan(prefix=prefix, page=CHECKPOINTS_PER_READ):
            yield unit_of_key(entry.key), _decode(entry.value)

    async def put(
        self, unit: int, checkpoint: Checkpoint, revision: int, *conditions: Condition
    ) -> bool:
        """Store a checkpoint, if `revision` has stored the present one and the conditions hold."""
        is_same = self._kv.key(self._key(unit)).mod_revision == revision
        step = self._kv.op.put(self._key(unit), msgspec.msgpack.encode(checkpoint))
        return (await self._keys.write_if([is_same, *conditions], [step])).succeeded

    async def delete(self, unit: int, condition: Condition) -> None:
        await self._kv.txn().when(condition).then(self.deletion(unit)).commit()

    def deletion(self, unit: int) -> Step:
        return self._kv.op.delete(self._key(unit))

    def _key(self, unit: int) -> bytes:
        return self._keys.unit_key("saved", unit)


def _decode(data: bytes | None) -> Checkpoint:
    return msgspec.msgpack.decode(data or b"", type=Checkpoint)
