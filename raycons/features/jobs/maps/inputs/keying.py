"""Gives keys to the units of a batch that began without.

The keys are computed from the stored inputs, and added to their digests in three steps:

1. One transaction makes the batch a keyed one, and marks its digests as incomplete. From then on
   the batch refuses inputs without keys.
2. Each record of digests is written again, with the keys.
3. The mark is cleared.

A program that finds the mark repeats the last two steps. Units and results stay as they are.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from raycons.errors import BadArgument
from raycons.features.jobs.maps.inputs.digests import (
    DIGEST_BYTES,
    InputHasher,
    key_digest,
    normalize_key,
    split_digests,
)
from raycons.features.jobs.maps.storage.encoding import MAX_RECORDS, encode_keys
from raycons.features.jobs.maps.storage.records import BatchRecords, inline_value
from raycons.features.jobs.maps.storage.selection import encode_first
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.serialization.pickles import loads


class _KeyedRecord(NamedTuple):
    digests: bytes
    keys: bytes  # see `encode_keys`


async def add_keys(
    records: BatchRecords, key: Callable[[Any], object], inputs: Iterable[Any] = ()
) -> None:
    """Give each unit the key of its input, unless it has one. Raises JobDeleted.

    If `key` fails on a stored input or on one of the new `inputs`, or gives two the same key, this
    raises before it has changed anything: after a correction of `key`, no input would be known.
    """
    while True:
        revision, spec = await records.read_spec()
        if spec.is_keyed and not await records.inputs.lacks_keys():
            return
        keyed = await _keyed_digests(records, key)
        if spec.is_keyed:
            break
        _check_distinct(keyed)
        await in_calling_thread(deque, map(InputHasher(key).digest_input, inputs), 0)
        selection = inline_value(encode_first(spec.total))
        spec = msgspec.structs.replace(spec, is_keyed=True, selection=selection)
        if await records.inputs.begin_keys(spec, revision):
            # Until then, another program may have added inputs.
            keyed |= await _keyed_digests(records, key, max(keyed, default=0))
            break
    for first, (digests, keys) in keyed.items():
        await records.inputs.put_keys(first, keys)
        await records.inputs.put_digests(first, digests)
    await records.inputs.end_keys()


async def _keyed_digests(
    records: BatchRecords, key: Callable[[Any], object], first: int = 0
) -> dict[int, _KeyedRecord]:
    """The records of digests from unit `first` on that lack keys, with them; by first unit."""
    keyed = {}
    async for digests in records.inputs.digests(first):
        _, inputs = await records.inputs.stored_with(first)
        if len(digests) == len(inputs) * DIGEST_BYTES:
            pickles = [await records.unpack(each) for each in inputs]
            keys = await in_calling_thread(_keys_of, pickles, first, key)
            contents = (content for content, _ in split_digests(digests, is_keyed=False))
            keyed[first] = _KeyedRecord(
                b"".join(map(bytes.__add__, contents, map(key_digest, keys), strict=False)),
                encode_keys(keys, MAX_RECORDS * records.record_bytes),
            )
        first += len(inputs)
    return keyed


def _check_distinct(keyed: dict[int, _KeyedRecord]) -> None:
    """Equal inputs pass: no `key` could part them, and the next list may have only one."""
    seen: dict[bytes, tuple[int, bytes]] = {}
    for first, (digests, _) in keyed.items():
        for unit, (content, key) in enumerate(split_digests(digests, is_keyed=True), first):
            earlier, its_content = seen.setdefault(key, (unit, content))
            if its_content != content:
                raise BadArgument(
                    "the job was started without key=, and the new key is the same for its stored "
                    f"inputs {earlier} and {unit}. Use a key that is unique for each input"
                )


def _keys_of(pickles: Sequence[bytes], first: int, key: Callable[[Any], object]) -> list[object]:
    keys = []
    for unit, pickled in enumerate(pickles, first):
        try:
            keys.append(normalize_key(key(loads(pickled))))
        except Exception as error:  # the user's code may raise anything
            raise BadArgument(
                "the job was started without key=, and the new key fails on its stored input "
                f"{unit}: {error!r}. Use a key that also works on the earlier inputs"
            ) from error
    return keys
