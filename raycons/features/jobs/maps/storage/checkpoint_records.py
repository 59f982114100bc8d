"""The stored checkpoints of a batch's units; `core.checkpoint` has the rules."""

from collections.abc import AsyncIterator

import msgspec

from raycons.features.jobs.maps.core.checkpoint import Checkpoint
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.kv.transactions import Condition, Step

CHECKPOINTS_PER_READ = 4  # each with up to 1 MB

_decode = msgspec.msgpack.Decoder(Checkpoint).decode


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
        return (0, None) if entry is None else (entry.mod_revision, _decode(entry.value or b""))

    async def scan(self) -> AsyncIterator[tuple[int, Checkpoint]]:
        """All checkpoints, each after its unit."""
        prefix = self._keys.data + b"saved/"
        async for entry in self._kv.scan(prefix=prefix, page=CHECKPOINTS_PER_READ):
            yield unit_of_key(entry.key), _decode(entry.value or b"")

    async def put(
        self, unit: int, checkpoint: Checkpoint, revision: int, *conditions: Condition
    ) -> bool:
        """Store a checkpoint, if `revision` has stored the present one and the conditions hold."""
        is_same = self._kv.key(self._key(unit)).mod_revision == revision
        step = self._kv.op.put(self._key(unit), msgspec.msgpack.encode(checkpoint))
        return (await self._keys.write_if([is_same, *conditions], [step])).succeeded

    async def delete(self, unit: int, condition: Condition) -> None:
        """Delete the checkpoint of a unit, if the condition holds."""
        await self._kv.txn().when(condition).then(self.deletion(unit)).commit()

    def deletion(self, unit: int) -> Step:
        """The step that deletes the checkpoint of a unit."""
        return self._kv.op.delete(self._key(unit))

    def _key(self, unit: int) -> bytes:
        return self._keys.unit_key("saved", unit)
