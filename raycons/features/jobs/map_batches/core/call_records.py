"""The record of the calls whose results a data file or a part contains.

The function may return any rows, so raycons cannot tell which input row an output row came from. It
can tell which call it came from. A call gets one or more *segments* of consecutive input rows, and
the record has one entry per segment, in the order of the file's output rows. Only calls that
0.4.0 or earlier made have several.

A later run uses the digests to find a call in a changed input. Sorting the calls by `first`
restores the order of the input.
"""

import secrets
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raycons.features.jobs.input_files.tables.shards import BadRow, Rows
from raycons.features.jobs.map_batches.core.format import Footer
from raycons.features.jobs.maps.provenance import CodeVersion

SEGMENT = np.dtype(
    [
        ("id", "<u8"),  # the call's random number plus `ordinal`; it survives reuse
        ("ordinal", "<u4"),  # among the segments of the call
        ("segments", "<u4"),  # of the call
        ("first", "<i8"),  # the position of the first input row in the shard
        ("rows", "<u4"),
        ("outputs", "<u4"),  # the rows that the call returned; 0 unless `ordinal` is 0
        ("code", "<u4"),  # an index into `Footer.code`
        ("head", "<u8"),  # a digest of the first row
        ("digest", "<u8", 2),  # of all rows; zero if format 1 stored the results
    ]
)
Segments = NDArray[np.void]

ENCODED_BATCHES = 16  # at once; the encoding is a copy of their rows

_ENTRY = struct.Struct("<QIIqIII8s16s")


class EncodedRows(NamedTuple):
    """Rows as bytes that depend only on their values. No row is a prefix of another."""

    data: bytes | memoryview
    offsets: Sequence[int]  # of each row in `data`, and the end of the last


class RowDigester:
    """Digests the inputs of calls. Encoding has a cost per column, so batches share that work."""

    def __init__(self, encode: Callable[[Any], EncodedRows]) -> None:
        self._encode = encode
        self._last: Rows | None = None  # the piece that is being cut into batches
        self._encoded: EncodedRows | None = None  # some of its rows
        self._at = 0  # where they begin in it

    def watch(self, read: Iterable[Rows | BadRow]) -> Iterator[Rows | BadRow]:
        """Pass on a reader's pieces, and keep each until the next is read."""
        try:
            for piece in read:
                self._last, self._encoded = piece if isinstance(piece, Rows) else None, None
                yield piece
        finally:
            self._last = self._encoded = None

    def digest(self, pieces: Iterable[Rows]) -> list[Digested]:
        """Digest the input of a call. The result does not depend on how it is split."""
        found: list[Digested] = []
        for first, table in pieces:
            data, offsets = self._encode_slice(first, table)
            if not found or found[-1].first + found[-1].rows != first:
                found.append(Digested(first, 0, sha256(data[offsets[0] : offsets[1]]).digest()))
                whole = sha256()
            whole.update(data[offsets[0] : offsets[-1]])
            found[-1] = found[-1]._replace(rows=found[-1].rows + len(table), digest=whole.digest())
        return found

    def _encode_slice(self, first: int, table: Any) -> EncodedRows:
        last = self._last
        if last is None or not 0 <= (at := first - last.first) <= len(last.table) - len(table):
            return self._encode(table)
        end = at + len(table)
        if not (self._encoded and self._at <= at and end - self._at < len(self._encoded.offsets)):
            ahead = last.table[at : at + ENCODED_BATCHES * len(table)]
            self._at, self._encoded = at, self._encode(ahead)
        data, offsets = self._encoded
        return EncodedRows(data, offsets[at - self._at : end - self._at + 1])


class Digested(NamedTuple):
    """A segment of a call that has not returned yet; see `SEGMENT`."""

    first: int
    rows: int
    head: bytes = b""
    digest: bytes = b""


def record_call(segments: Sequence[Digested], outputs: int) -> bytes:
    """Return the entries for a new call that returned `outputs` rows."""
    id = secrets.randbits(63)
    return b"".join(
        _ENTRY.pack(id + at, at, len(segments), first, rows, 0 if at else outputs, 0, *digests)
        for at, (first, rows, *digests) in enumerate(segments)
    )


def decode_segments(data: bytes) -> Segments:
    """Return a read-only view of stored entries."""
    return np.frombuffer(data, SEGMENT)


def unrecorded(footer: Footer, outputs: int) -> Segments:
    """Describe a file of format 1 as a single call without digests."""
    segments = [Digested(first, end - first) for first, end in footer.done]
    return decode_segments(record_call(segments, outputs))


def input_order(segments: Segments) -> list[tuple[int, int]]:
    """Return the ranges of a file's output rows, in the order of their input rows.

    A call's results stay in their order. If it has as many results as input rows, each segment
    gets its share. That puts retried rows back between their neighbors.

    >>> first = record_call([Digested(0, 2), Digested(3, 1)], 3)
    >>> input_order(decode_segments(first + record_call([Digested(2, 1)], 5)))
    [(0, 2), (3, 8), (2, 3)]
    """
    calls = np.cumsum(segments["ordinal"] == 0) - 1
    is_one_to_one = np.bincount(calls, segments["rows"]) == np.bincount(calls, segments["outputs"])
    counts = np.where(is_one_to_one[calls], segments["rows"], segments["outputs"])
    order = np.argsort(segments["first"], kind="stable")
    ranges: list[tuple[int, int]] = []
    for count, end in zip(counts[order].tolist(), counts.cumsum()[order].tolist(), strict=True):
        if ranges and ranges[-1][1] == end - count:
            ranges[-1] = ranges[-1][0], end
        elif count:
            ranges.append((end - count, end))
    return ranges


def recoded(
    segments: Segments, before: Sequence[CodeVersion], after: Sequence[CodeVersion]
) -> Segments:
    """Copy the entries of a footer with the code `before` for one with the code `after`."""
    places = np.array([after.index(each) if each in after else 0 for each in before], "<u4")
    copy = segments.copy()
    copy["code"] = places[segments["code"]]
    return copy
