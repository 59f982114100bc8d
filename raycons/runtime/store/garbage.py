"""Frees the space of deleted data by rewriting tables.

A deletion only adds a tombstone. RocksDB drops it, together with the deleted data, when it merges
tables, which it does when there are many new ones. An idle store gets none, and neither does a full
disk, so the members themselves have the tables merged:

- on a disk that is nearly full, whenever that may free anything (`GarbageTracker`);
- on any disk, when that frees a good part of what it rewrites (`LargeDeletions`).
"""

import re
from collections.abc import Callable
from pathlib import PurePath
from time import monotonic
from typing import NamedTuple

from rocksdict import Rdict, ReadOptions

from raycons.config import MIB
from raycons.util import thread_locks

WORTH_BYTES = 4 * MIB  # less is not worth rewriting tables at once
PAUSE_S = 10.0  # before they are rewritten for less
PAUSES = 20  # times the duration of the last time, if that is longer

LARGE_BYTES = 16 * MIB  # on a disk with room, less is left to RocksDB
MAX_REWRITTEN = 8  # bytes in the tables that are rewritten, for each one that is freed
QUIET_S = 3.0  # without another deletion, so that a long one is freed in one go
MAX_WAIT_S = 30.0  # for that


class GarbageTracker:
    """The data deleted from one family since its tables were last rewritten.

    This is approximate, because one thread adds to it while another frees it.
    """

    def __init__(self, family: Rdict, merge_bytes: int) -> None:
        """`merge_bytes`: what RocksDB rewrites at once."""
        self._family = family
        self._merge_bytes = merge_bytes
        self._pause_s = PAUSE_S
        self._forget()

    def _forget(self) -> None:
        self._keys = 0
        self._ranges = False
        self._paused_until = 0.0  # 0: no pause has begun
        self._start = self._end = b""  # what was deleted lies between them

    def add(self, key: bytes) -> None:
        if not self._keys or key < self._start:
            self._start = key
        if key > self._end:
            self._end = key
        self._keys += 1

    def add_range(self, start: bytes, end: bytes) -> None:
        """All keys from `start` to before `end` were deleted."""
        self.add(start)
        self.add(end)
        self._ranges = True

    def is_worth_freeing(self, free_bytes: int) -> bool:
        """Whether it takes much space, and the disk has enough to rewrite the tables."""
        if self._ranges or not self._keys:
            return self._ranges  # of a log, so that almost nothing is left to write
        stored_bytes = _stored_bytes(self._family)
        entries = self._family.property_int_value("rocksdb.estimate-num-keys") or 0
        if min(stored_bytes, self._merge_bytes) > free_bytes:
            return False
        if self._keys * stored_bytes >= WORTH_BYTES * max(1, entries):
            return True
        # It may be more than it seems: a few large values among many small ones.
        now = monotonic()
        self._paused_until = self._paused_until or now + self._pause_s
        return now >= self._paused_until

    def free(self, failures: Callable[[], int]) -> None:
        """Rewrite the tables that may hold some of it. This takes a while.

        `failures()` is the number of compactions that failed so far.
        """
        start, end, failed, began = self._start, self._end, failures(), monotonic()
        self._forget()
        self._family.compact_range(start, end)
        self._pause_s = max(PAUSE_S, PAUSES * (monotonic() - began))
        if failures() != failed:  # there was no room for it, so repeat it after a pause
            self.add(start)
            self.add(end)


class _DeletedRange(NamedTuple):
    """Deletions between two keys: their size, and the times of the first and the last."""

    start: bytes
    end: bytes
    size_bytes: int
    first_at: float
    last_at: float


class LargeDeletions:
    """The `DeletionHint`s of one family. One thread may add to them while another frees them."""

    def __init__(self, family: Rdict) -> None:
        self._family = family
        self._lock = thread_locks.Lock()
        # Large hints are apart from small ones, which would widen their span to the whole family.
        self._spans: dict[bool, _DeletedRange] = {}
        self._refused_until = 0.0
        # The hints of the last opening are lost, so its tables have to be examined once.
        self._unexamined = _stored_bytes(family) >= LARGE_BYTES

    def add(self, start: bytes, end: bytes, size_bytes: int) -> None:
        """About so much was deleted from `start` to `end`."""
        now, is_large = monotonic(), size_bytes >= MIB
        with self._lock:
            span = self._spans.get(is_large) or _DeletedRange(start, end, 0, now, now)
            self._spans[is_large] = _DeletedRange(
                min(span.start, start),
                max(span.end, end),
                span.size_bytes + size_bytes,
                span.first_at,
                now,
            )

    def are_due(self) -> bool:
        """Whether `free` has anything to do."""
        return self._unexamined or bool(self._due())

    def free(self) -> None:
        """Rewrite the tables for which this is worthwhile now. This takes a while."""
        if self._unexamined:
            self._unexamined = False
            self._add_dead_tables()
        for is_large in self._due():
            with self._lock:
                span = self._spans.pop(is_large)
            self._family.compact_range(span.start, span.end)

    def _due(self) -> list[bool]:
        now, due = monotonic(), []
        with self._lock:
            spans = dict(self._spans)
        for is_large, span in spans.items():
            at = max(min(span.last_at + QUIET_S, span.first_at + MAX_WAIT_S), self._refused_until)
            if span.size_bytes >= LARGE_BYTES and now >= at:
                rewritten_bytes = sum(
                    size_bytes
                    for start, end, size_bytes in _tables(self._family)
                    if start <= span.end and span.start <= end
                )
                due.append((is_large, rewritten_bytes <= MAX_REWRITTEN * span.size_bytes))
        worthwhile = [is_large for is_large, is_worthwhile in due if is_worthwhile]
        if due and not worthwhile:  # listing the tables of a large store takes a while
            self._refused_until = now + PAUSE_S
        return worthwhile

    def _add_dead_tables(self) -> None:
        """Add the tables between whose first and last key nothing is left."""
        for start, end, size_bytes in _tables(self._family):
            bounds = ReadOptions()  # must outlive the iterator: see `RocksStore.scan`
            bounds.set_iterate_upper_bound(end + b"\0")
            cursor = self._family.iter(bounds)
            cursor.seek(start)
            if not cursor.valid():
                self.add(start, end, size_bytes)
            del cursor


def _tables(family: Rdict) -> list[tuple[bytes, bytes, int]]:
    """The first key, the last key and the size of each table of a family."""
    # `live_files` lists the tables of all families, and this text has the numbers of its own.
    listing = family.property_value("rocksdb.sstables") or ""
    own = {int(number) for number in re.findall(r"^ (\d+):", listing, re.MULTILINE)}
    return [
        (table["start_key"], table["end_key"], table["size"])
        for table in family.live_files()
        if int(PurePath(table["name"]).stem) in own
    ]


def _stored_bytes(family: Rdict) -> int:
    return family.property_int_value("rocksdb.total-sst-files-size") or 0
