"""The stored inputs of a batch, and their digests. `inputs` has the rules."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from raycons.features.jobs.maps.storage.encoding import decode_keys, decode_list, encode_list
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.entries import Entry

DIGESTS_PER_READ = 50  # with up to 32 KB each
INPUTS_PER_READ = 8  # records, each with some hundred KB


class KeysAdded(Exception):
    """The batch has got keys, and takes no more inputs without."""


class Content(NamedTuple):
    """Identifies an input by the bytes of its files."""

    digest: bytes
    path: bytes  # of its first file


class InputRecords(Records):
    """The inputs of one batch."""

    async def add(
        self, first: int, inputs: Sequence[bytes], digests: bytes, keys: bytes | None = None
    ) -> bool:
        """Store the inputs of the units from `first` on; each was `packed`.

        `keys` are from `encode_keys`; None: the inputs have none.

        Returns False if another program has stored inputs there. So units are numbered without
        gaps, and a program that adds one has seen all before it. Raises KeysAdded.
        """
        kv, key, keyed = self._kv, self._keys.unit_key("in", first), self._keys.data + b"keyed"
        conditions = [kv.key(key).version == 0]
        steps = [
            kv.op.put(key, encode_list(inputs)),
            kv.op.put(self._keys.unit_key("marks", first), digests),
        ]
        if keys is None:
            conditions.append(kv.key(keyed).version == 0)
        else:
            steps.append(kv.op.put(self._keys.unit_key("keys", first), keys))
        done = await self._keys.write_if(conditions, steps, kv.op.get(keyed))
        if not done.succeeded and keys is None and done.results[1] is not None:
            raise KeysAdded
        return done.succeeded

    async def begin_keys(self, spec: BatchSpec, described_at: int) -> bool:
        """Store a spec with keys, if `described_at` has stored the present one."""
        mark = self._kv.op.put(self._keys.data + b"keyed", b"some")
        return await self._keys.replace_spec(spec, described_at, steps=[mark])

    async def lacks_keys(self) -> bool:
        """Whether `begin_keys` was called, and `end_keys` was not."""
        return await self._kv.get(self._keys.data + b"keyed") == b"some"

    async def put_digests(self, first: int, digests: bytes) -> None:
        await self._keys.write([self._kv.op.put(self._keys.unit_key("marks", first), digests)])

    async def put_keys(self, first: int, keys: bytes) -> None:
        """Store the keys that an `add` lacked."""
        await self._keys.write([self._kv.op.put(self._keys.unit_key("keys", first), keys)])

    async def keys(self, first: int) -> list[Any]:
        """The keys of the `add` that began with this unit.

        []: the batch has none, or an earlier release has stored only their digests.
        """
        found = await self._kv.get(self._keys.unit_key("keys", first))
        return [] if found is None else decode_keys(found)

    async def end_keys(self) -> None:
        """All digests have keys."""
        await self._keys.write([self._kv.op.put(self._keys.data + b"keyed", b"all")])

    async def contents(self) -> dict[int, Content]:
        """The contents that `add_contents` has stored, by unit."""
        found: dict[int, Content] = {}
        async for entry in self._kv.scan(self._keys.data + b"contents/", page=DIGESTS_PER_READ):
            found |= msgspec.msgpack.decode(entry.value or b"", type=dict[int, Content])
        return found

    async def add_contents(self, contents: Mapping[int, Content], record_bytes: int) -> None:
        """Store the contents of more units, in records of about this size."""
        items = [*contents.items()]
        step = 1 + record_bytes // max(map(len, map(msgspec.msgpack.encode, items)), default=1)
        for at in range(0, len(items), step):
            key, some = self._keys.unit_key("contents", items[at][0]), dict(items[at : at + step])
            await self._keys.write([self._kv.op.put(key, msgspec.msgpack.encode(some))])

    async def replace(self, inputs: Mapping[int, bytes]) -> None:
        """Store other bytes of the same inputs, by unit; each was `packed`."""
        kv, left = self._kv, dict(inputs)
        while left:
            entry = await self._inputs_entry(min(left))
            stored = dict(enumerate(_decode_inputs(entry), unit_of_key(entry.key)))
            value = encode_list([left.get(unit, old) for unit, old in stored.items()])
            txn = kv.txn().when(kv.key(entry.key).mod_revision == entry.mod_revision)
            if (await txn.then(kv.op.put(entry.key, value)).commit()).succeeded:
                left = {unit: new for unit, new in left.items() if unit not in stored}

    async def digests(self, first: int) -> AsyncIterator[bytes]:
        """The digests of the units from `first` on, which is the first of an `add`."""
        start, end = self._keys.unit_key("marks", first), self._keys.data + b"marks0"
        async for entry in self._kv.scan(start=start, end=end, page=DIGESTS_PER_READ):
            yield entry.value or b""

    async def stored_with(self, unit: int) -> tuple[int, list[bytes]]:
        """The inputs that were stored together with that of `unit`, and the first one's unit."""
        entry = await self._inputs_entry(unit)
        return unit_of_key(entry.key), _decode_inputs(entry)

    async def _inputs_entry(self, unit: int) -> Entry[bytes]:
        if (found := await self._keys.last_entry("in", 0, unit)) is None:
            raise self._keys.deleted_error()
        return found

    async def between(self, first: int, end: int) -> list[bytes]:
        """The inputs of the units from `first` to before `end`, still packed."""
        begin, found = await self.stored_with(first)
        found = found[first - begin :]
        if len(found) < end - first:
            async for entry in self._kv.scan(
                start=self._keys.unit_key("in", first + len(found)),
                end=self._keys.unit_key("in", end),
                page=INPUTS_PER_READ,
            ):
                if unit_of_key(entry.key) != first + len(found):
                    break  # the batch was deleted meanwhile, and the history keeps none of its data
                found += _decode_inputs(entry)
        if len(found) < end - first:
            raise self._keys.deleted_error()
        return found[: end - first]


def _decode_inputs(entry: Entry[bytes]) -> list[bytes]:
    return decode_list(entry.value or b"", list[bytes])
