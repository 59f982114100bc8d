"""Reads the results of a batch in the order in which workers store them."""

from collections import deque

from raycons.errors import Compacted
from raycons.features.jobs.maps.core.execution import ResultRecord
from raycons.features.jobs.maps.storage.encoding import decode_record, decode_results, unit_of_key
from raycons.features.kv.entries import Entry
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.watch import AsyncWatch


class ResultFeed:
    """Follows the records of a batch. Each is returned at least once."""

    def __init__(self, kv: AsyncKv[bytes], prefix: bytes, page: int, timeout_s: float) -> None:
        """It fetches `page` records at once, and waits for a new one for `timeout_s`."""
        self._kv = kv
        self._prefix = prefix
        self._page = page
        self._timeout_s = timeout_s
        self._unread: deque[Entry[bytes]] = deque()
        self._after: bytes | None = prefix  # the last key of those that were there at first
        self._revision = 0  # of the first look
        self._watch: AsyncWatch[bytes] | None = None

    async def next(self) -> ResultRecord | None:
        """The next record; None: some seconds have passed without one."""
        while True:
            if self._unread:
                return decode_record(self._unread.popleft())
            if self._after is not None:
                await self._read_existing(self._after)
                continue
            if self._watch is None:
                self._watch = self._kv.watch(
                    self._prefix, after=self._revision, timeout=self._timeout_s
                )
            try:
                if not self._watch.fetched and not await self._watch.fetch():
                    return None
                change = self._watch.take()
            except Compacted:  # so look at all of them again
                self._after, self._revision, self._watch = self._prefix, 0, None
                continue
            if change.value is not None:
                return ResultRecord(unit_of_key(change.key), decode_results(change.value))

    async def _read_existing(self, after: bytes) -> None:
        found = await self._kv.range(
            start=after + b"\0", end=self._prefix[:-1] + b"0", limit=self._page, counted=False
        )
        self._revision = self._revision or found.revision
        self._unread.extend(found)
        self._after = found[-1].key if len(found) == self._page else None
