"""Where, when and in which attempt the results of a batch were computed.

A worker adds one origin to each transaction that stores results, however many these are. The key
has the revision of the page before that transaction, so the origins of a page are in order, and
the last one that lists a unit belongs to its present result. Earlier releases have stored none.
"""

from collections.abc import AsyncIterator

import msgspec

from raycons.features.jobs.maps.storage.keys import Records
from raycons.features.kv.transactions import Step

PER_READ = 200


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The results that a worker has stored together."""

    spans: list[tuple[int, int]]  # the first unit of each, and the one after its last
    host: str
    pid: int
    stored_at: float  # by the clock of that host, in seconds since the epoch
    attempts: dict[int, int]  # of the units that took more than one

    def __contains__(self, unit: int) -> bool:
        return any(first <= unit < end for first, end in self.spans)


class OriginRecords(Records):
    """The origins of one batch's results."""

    def addition(self, page: int, revision: int, origin: Origin) -> list[Step]:
        """The steps for the transaction that changes a page, which this revision has stored."""
        key = self._keys.unit_key("origins", page) + b"/%020d" % revision
        return [
            self._kv.op.put(key, msgspec.msgpack.encode(origin)),
            self._kv.op.put(self._keys.data + b"latest", b"%d" % page),
        ]

    async def latest_page(self) -> int | None:
        """The page that has got results last; None: no origin is stored."""
        found = await self._kv.get(self._keys.data + b"latest")
        return None if found is None else int(found)

    async def of_page(self, page: int, per_read: int = PER_READ) -> AsyncIterator[Origin]:
        """The origins of a page, the latest first."""
        prefix = self._keys.unit_key("origins", page) + b"/"
        async for entry in self._kv.scan(prefix, page=per_read, descending=True):
            yield msgspec.msgpack.decode(entry.value or b"", type=Origin)
