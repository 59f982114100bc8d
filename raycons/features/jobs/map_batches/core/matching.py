"""Finds earlier calls in the rows of an input file, as rsync finds blocks.

At each row, the digest of that row suggests the lengths of the segments that could begin there, and
the digest of that many rows decides. After a match, the segment that used to follow is tried first,
so an unchanged file needs no search.

Rules of this file
- A call is reused at most once per file, however many copies of it the folder has. People repeat a
  prompt ten times to get ten samples.
- A call is reused only if all its segments are found, because its results cannot be split.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256
from struct import Struct
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raycons.features.jobs.map_batches.core.call_records import EncodedRows, Segments

_DIGEST = Struct("<QQ")


class Match(NamedTuple):
    """The segments that a file contains, in its order."""

    entries: NDArray[np.int64]  # in the index
    positions: NDArray[np.int64]  # of their first rows in the file
    rows: int  # in all of them


class CallIndex:
    """Looks up segments by their digests."""

    def __init__(self, segments: Segments) -> None:
        """The fields of `segments` must be aligned."""
        self._segments = segments
        # Python reads an element of a memoryview several times faster than one of an array.
        self._rows = segments["rows"].data
        self._low, self._high = (segments["digest"][:, half].data for half in (0, 1))
        self._identities = _narrow(np.sort(segments["id"]).searchsorted(segments["id"])).data
        self._heads, self._lengths = _lengths_by_head(segments)
        self._by_digest = _narrow(np.argsort(self._low, kind="stable")).data

    def match(self, pieces: Iterable[EncodedRows], preferred: Sequence[range]) -> Match:
        """Find the calls in a file, in one pass.

        If several segments fit, the first of the `preferred` ranges of entries that has one wins,
        and within a range the lowest entry.
        """
        ranges = [*filter(None, preferred), range(len(self._rows))]
        window, used = _Window(iter(pieces)), np.zeros(len(self._rows), np.uint8).data
        skips: dict[int, int] = {}
        entries, positions = array("q"), array("q")
        following = ranges[0].start
        while window.has(1):
            entry: int | None = following
            if not (following in ranges[0] and self._fits(following, window, used)):
                entry = self._search(window, ranges, used, skips)
            if entry is None:
                window.position, following = window.position + 1, -1
                continue
            used[self._identities[entry]] = True
            entries.append(entry)
            positions.append(window.position)
            window.position += self._rows[entry]
            following = entry + 1
        return self._whole_calls(np.asarray(entries), np.asarray(positions))

    def _fits(self, entry: int, window: _Window, used: memoryview) -> bool:
        is_free = not used[self._identities[entry]]
        return is_free and window.digest(self._rows[entry]) == (self._low[entry], self._high[entry])

    def _search(
        self, window: _Window, ranges: Sequence[range], used: memoryview, skips: dict[int, int]
    ) -> int | None:
        """`skips` remembers runs of used entries, or equal rows would take quadratic time."""
        head, _ = window.digest(1)
        start = bisect_left(self._heads, head)
        order, low_of = self._by_digest, self._low.__getitem__
        found: list[tuple[int, int]] = []
        for rows in self._lengths[start : bisect_right(self._heads, head, start)]:
            low, high = window.digest(rows)
            first = bisect_left(order, low, key=low_of)
            end = bisect_right(order, low, first, key=low_of)
            for rank, entries in enumerate(ranges):
                begin = bisect_left(order, entries.start, first, end)
                at = skips.get(begin, begin)
                while at < end and used[self._identities[order[at]]]:
                    skips[begin] = at = at + 1
                if at < end and order[at] in entries and self._high[order[at]] == high:
                    found.append((rank, order[at]))
                    break
        return min(found)[1] if found else None

    def _whole_calls(self, entries: NDArray[np.int64], positions: NDArray[np.int64]) -> Match:
        segments = self._segments
        is_whole = segments["segments"][entries] == 1
        several = entries[~is_whole]
        calls = segments["id"][several] - segments["ordinal"][several]
        _, call, counts = np.unique(calls, return_inverse=True, return_counts=True)
        is_whole[~is_whole] = counts[call] == segments["segments"][several]
        entries, positions = entries[is_whole], positions[is_whole]
        return Match(entries, positions, int(segments["rows"][entries].sum()))


def _lengths_by_head(segments: Segments) -> tuple[memoryview, memoryview]:
    """Return the distinct pairs of a first row's digest and a length, sorted."""
    order = np.lexsort((segments["rows"], segments["head"]))
    heads, lengths = segments["head"][order], segments["rows"][order]
    is_new = np.ones(len(order), bool)
    is_new[1:] = (heads[1:] != heads[:-1]) | (lengths[1:] != lengths[:-1])
    return heads[is_new].data, lengths[is_new].data


def _narrow(entries: NDArray[np.intp]) -> NDArray[np.uint32]:
    return entries.astype(np.uint32)


class _Window:
    """The rows of a file from `position` on. It reads ahead only as far as it is asked to."""

    def __init__(self, pieces: Iterator[EncodedRows]) -> None:
        self.position = 0
        self._pieces = pieces
        self._data = bytearray()
        self._offsets = [0]  # of the rows in `_data`, counted from the start of the file
        self._first = 0  # the position of the first of them

    def has(self, rows: int) -> bool:
        while (at := self.position - self._first) + rows >= len(self._offsets):
            if (piece := next(self._pieces, None)) is None:
                return False
            del self._data[: self._offsets[at] - self._offsets[0]], self._offsets[:at]
            self._first, end = self.position, self._offsets.pop()
            self._data += piece.data
            self._offsets += [end + offset for offset in piece.offsets]
        return True

    def digest(self, rows: int) -> tuple[int, int]:
        """Return the halves of the digest of the next rows; zeros if the file has too few."""
        if not self.has(rows):
            return 0, 0
        offsets, at = self._offsets, self.position - self._first
        data = self._data[offsets[at] - offsets[0] : offsets[at + rows] - offsets[0]]
        return _DIGEST.unpack_from(sha256(data).digest())
