"""Stores the deaths of a batch's workers, so that the next conductor does not count from zero.

A conductor stores them for the unit's page before it hands out the unit again. They count for one
version of the batch: other code, other options and `retry` begin anew.
"""

from __future__ import annotations

from hashlib import blake2b

import msgspec

from raycons.batches.core.planner import Deaths
from raycons.batches.storage.records import BatchRecords
from raycons.batches.storage.spec import Description


class _Stored(msgspec.Struct, frozen=True, array_like=True):
    version: bytes
    careful: bytes
    alone: bytes
    tries: dict[int, int]
    given_up: dict[int, str]


async def store_deaths(
    records: BatchRecords, description: Description, page: int, deaths: Deaths
) -> None:
    """Store the deaths in one page."""
    careful, alone = (_bytes_of(units) for units in (deaths.careful, deaths.alone))
    stored = _Stored(_version(description), careful, alone, deaths.tries, deaths.given_up)
    await records.put_deaths(page, msgspec.msgpack.encode(stored))


async def stored_deaths(records: BatchRecords, description: Description) -> dict[int, Deaths]:
    """The deaths under this version of the batch, by page."""
    found = {}
    for page, data in (await records.deaths()).items():
        stored = msgspec.msgpack.decode(data, type=_Stored)
        if stored.version == _version(description):
            careful, alone = (int.from_bytes(each) for each in (stored.careful, stored.alone))
            found[page] = Deaths(careful, alone, stored.tries, stored.given_up)
    return found


def _version(description: Description) -> bytes:
    code = description.source, description.fingerprint
    parts = *code, description.options, description.retried, description.redone
    return blake2b(msgspec.msgpack.encode(parts), digest_size=8).digest()


def _bytes_of(units: int) -> bytes:
    return units.to_bytes((units.bit_length() + 7) // 8)
