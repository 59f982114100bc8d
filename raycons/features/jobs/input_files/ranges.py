"""Readers that download less of an object than a buffered stream would.

A worker opens the same file for each of its shards, so the caches belong to the process. They are
keyed by the version, whose bytes never change. Each stream still notices if that version is gone.
"""

from bisect import bisect_right
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import lru_cache

from raycons.features.jobs.input_files.buckets import Reader
from raycons.features.jobs.input_files.versions import Version
from raycons.util.thread_locks import Lock

BLOCK_BYTES = 1 << 20
CACHED_BLOCKS = 40  # more than the sample for the types, which counting the rows reads again
TAIL_BYTES = 64 << 10  # Arrow reads this much to find a footer
MAX_GAP_BYTES, MAX_MERGED_BYTES = 8 << 10, 4 << 20
PARALLEL_REQUESTS = 16

ByteRange = tuple[int, int]  # an offset and a size


@dataclass
class _Entry:
    file: Version
    offset: int
    size: int
    data: bytes | None = None
    lock: Lock = field(default_factory=Lock)  # the shards of a worker wait for one download


_block = lru_cache(CACHED_BLOCKS)(_Entry)
_tail = lru_cache(8)(_Entry)


class _CachingReader(Reader):
    _has_checked = False  # that the version still exists

    def _load(self, entry: _Entry) -> bytes:
        with entry.lock:
            if entry.data is None:
                entry.data, self._has_checked = super().read(entry.offset, entry.size), True
        if not self._has_checked:
            super().read(0, 1)
            self._has_checked = True
        return entry.data


class BlockReader(_CachingReader):
    """Reads aligned blocks, and caches the latest. For text, whose shards share header and ends."""

    def read(self, offset: int, size: int) -> bytes:
        skipped = offset % BLOCK_BYTES
        first = offset - skipped
        block = _block(self._file, first, min(BLOCK_BYTES, self._file.size - first))
        return self._load(block)[skipped : skipped + size]


class RangeReader(_CachingReader):
    """Reads exact ranges, and caches the footer. For Parquet, of which few columns may be read."""

    def __init__(self, file: Version) -> None:
        super().__init__(file)
        self._tail_at = max(file.size - TAIL_BYTES, 0)
        self._fetched: list[tuple[int, bytes]] = []  # by ascending offset

    def prefetch(self, ranges: Iterable[ByteRange]) -> None:
        """Download these ranges in parallel, and drop those of the previous call."""
        self._fetched = []
        wanted = coalesce(it for it in ranges if 0 <= it[0] < self._tail_at and it[1] > 0)
        with ThreadPoolExecutor(PARALLEL_REQUESTS, "raycons-ranges") as pool:
            self._fetched = [*pool.map(lambda it: (it[0], Reader.read(self, *it)), wanted)]

    def read(self, offset: int, size: int) -> bytes:
        if offset >= self._tail_at:
            tail = _tail(self._file, self._tail_at, self._file.size - self._tail_at)
            return self._load(tail)[offset - self._tail_at :][:size]
        if after := bisect_right(self._fetched, offset, key=lambda each: each[0]):
            first, data = self._fetched[after - 1]
            if found := data[offset - first : offset - first + size]:
                return found
        if offset + size > self._tail_at:  # the rest of a long footer
            return self._load(_tail(self._file, offset, self._tail_at - offset))
        return super().read(offset, size)

    def close(self) -> None:
        """Drop the prefetched ranges."""
        self._fetched = []


def coalesce(ranges: Iterable[ByteRange]) -> list[ByteRange]:
    """Sort ranges, and merge small ones that are close together.

    >>> coalesce([(100, 50), (0, 90), (1_000_000, 10)])
    [(0, 150), (1000000, 10)]
    """
    merged: list[ByteRange] = []
    for offset, size in sorted(ranges):
        if merged:
            first, length = merged[-1]
            total = max(length, offset + size - first)
            if offset - first - length <= MAX_GAP_BYTES and total <= MAX_MERGED_BYTES:
                merged[-1] = first, total
                continue
        merged.append((offset, size))
    return merged
