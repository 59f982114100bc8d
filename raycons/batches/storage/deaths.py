"""Stores the deaths of a batch's workers, so that the next conductor does not count from zero.

A conductor stores them for the unit's page before it hands out the unit again. They count for one
version of the batch: other code, other options and `retry` begin anew.
"""

from __future__ import annotations

from hashlib import blake2b

import msgspec

from raycons.batches.core.planner import WorkerDeaths
from raycons.batches.storage.records import BatchRecords
from raycons.batches.storage.spec import BatchSpec


class _StoredDeaths(msgspec.Struct, frozen=True, array_like=True):
    version: bytes
    careful: bytes
    alone: bytes
    tries: dict[int, int]
    given_up: dict[int, str]


async def store_deaths(
    records: BatchRecords, description: BatchSpec, page: int, deaths: WorkerDeaths
) -> None:
    """Store the deaths in one page."""
    careful, alone = (_bitmap_bytes(units) for units in (deaths.careful, deaths.alone))
    stored = _StoredDeaths(_version(description), careful, alone, deaths.tries, deaths.given_up)
    await records.put_deaths(page, msgspec.msgpack.encode(stored))


async def load_deaths(records: BatchRecords, description: BatchSpec) -> dict[int, WorkerDeaths]:
    """The deaths under this version of the batch, by page."""
    found = {}
    for page, data in (await records.deaths()).items():
        stored = msgspec.msgpack.decode(data, type=_StoredDeaths)
        if stored.version == _version(description):
            careful, alone = (int.from_bytes(each) for each in (stored.careful, stored.alone))
            found[page] = WorkerDeaths(careful, alone, stored.tries, stored.given_up)
    return found


def _version(description: BatchSpec) -> bytes:
    code = description.source, description.fingerprint
    parts = *code, description.options, description.retried, description.redone
    return blake2b(msgspec.msgpack.encode(parts), digest_size=8).digest()


def _bitmap_bytes(units: int) -> bytes:
    return units.to_bytes((units.bit_length() + 7) // 8)
