"""The index of a batch's failures by their errors, and the units that are about to run again.

raycons/batches/data/ID/errors/PAGE   the group of each unit's last failure; see `error_index`
raycons/batches/data/ID/retrying      the units of a `retry` that has not ended; see `failures`

A worker changes the index of a page in the transaction that stores failures. Nothing else removes
a unit from it, so it counts only for the units that the done bitmap shows as failed.
"""

import asyncio
from collections.abc import Collection

import msgspec

from raycons.features.jobs.maps.core.bitmaps import bitmap_of, from_bytes, offsets_of, to_bytes
from raycons.features.jobs.maps.core.error_index import PageErrors, overlaid
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.kv.transactions import Step

MAX_LISTED = 40  # units; a larger set is shorter as a bitmap
MAX_REQUESTS = 64  # the indexes of more pages are read as one range
_RETRYING = b"retrying"


class ErrorRecords(Records):
    """The index of one batch."""

    async def of_pages(self, pages: Collection[int]) -> dict[int, PageErrors]:
        """The indexes of these pages. They lack the failures that earlier releases have stored."""
        if len(pages) <= MAX_REQUESTS:
            values = await asyncio.gather(*(self._kv.get(self._key(page)) for page in pages))
            return dict(zip(pages, map(_decode, values), strict=True))
        found = await self._kv.range(start=self._key(min(pages)), end=self._key(max(pages) + 1))
        stored = {unit_of_key(entry.key): entry.value for entry in found}
        return {page: _decode(stored.get(page)) for page in pages}

    async def addition(self, page: int, errors: PageErrors) -> Step:
        """The step for a transaction that requires a state of the page from before this call."""
        before = _decode(await self._kv.get(self._key(page)))
        return self._kv.op.put(self._key(page), _encode(overlaid(before, errors)))

    async def put(self, page: int, revision: int, errors: PageErrors) -> None:
        """Replace the index of a page, unless its done bitmap has changed since this revision."""
        is_same = self._kv.key(self._keys.unit_key("pages", page)).mod_revision == revision
        await self._keys.write_if([is_same], [self._kv.op.put(self._key(page), _encode(errors))])

    def _key(self, page: int) -> bytes:
        return self._keys.unit_key("errors", page)

    async def begin_retry(self, packed: bytes) -> bool:
        """Store the units of a `retry`; False: another one has not ended."""
        kv, key = self._kv, self._keys.data + _RETRYING
        done = await self._keys.write_if([kv.key(key).version == 0], [kv.op.put(key, packed)])
        return done.succeeded

    async def retrying(self) -> tuple[int, bytes] | None:
        """What `begin_retry` has stored, after its revision; None: each `retry` has ended."""
        entry = await self._kv.get_entry(self._keys.data + _RETRYING)
        return None if entry is None else (entry.mod_revision, entry.value or b"")

    async def end_retry(self, revision: int) -> None:
        """The `retry` of this revision has ended."""
        kv, key = self._kv, self._keys.data + _RETRYING
        await kv.txn().when(kv.key(key).mod_revision == revision).then(kv.op.delete(key)).commit()


def _encode(errors: PageErrors) -> bytes:
    return msgspec.msgpack.encode(
        {
            id: offsets_of(units) if units.bit_count() <= MAX_LISTED else to_bytes(units)
            for id, units in errors.items()
        }
    )


def _decode(data: bytes | None) -> PageErrors:
    stored = msgspec.msgpack.decode(data, type=dict[str, list[int] | bytes]) if data else {}
    return {
        id: from_bytes(units) if isinstance(units, bytes) else bitmap_of(units)
        for id, units in stored.items()
    }
