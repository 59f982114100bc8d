"""Reads a range of the rows of a Parquet file."""

import bisect
import itertools
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import IO, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from raycons.features.jobs.input_files.file import File, open_with, reader_of
from raycons.features.jobs.input_files.ranges import ByteRange, RangeReader
from raycons.features.jobs.input_files.tables.columns import columns_to_read
from raycons.features.jobs.input_files.tables.shards import Location, ReadPlan, Rows, Shard

_PIECE_BYTES = 8 << 20
_MAX_PIECE_ROWS = 8192  # the sizes in the footer are far too small where values repeat
# Without a buffer for each column, pyarrow loads a whole row group.
_MAX_BUFFER_BYTES, _ALL_BUFFERS_BYTES = 1 << 20, 64 << 20
PREFETCH_BYTES = 16 << 20


class _Place(NamedTuple):
    """The batches of a row group, from row `at` of the file on."""

    at: int
    decoded: list[pa.RecordBatch]
    rest: Iterator[pa.RecordBatch]


class Bookmark:
    """Where a worker's last shard has ended inside a row group.

    pyarrow cannot seek in a row group, so the rows before a shard are decoded and dropped. With a
    bookmark, a worker does that once for all its shards of a group, which it gets in their order.
    """

    def __init__(self) -> None:
        self._kept: tuple[object, _Place] | None = None

    def keep(self, group: object, place: _Place) -> None:
        """A shard ends at this place of the group."""
        self._kept = group, place

    def take(self, group: object, wanted: int) -> _Place | None:
        """What `keep` has got, once; None unless it leads to the wanted row."""
        kept, self._kept = self._kept, None
        return kept[1] if kept and kept[0] == group and kept[1].at <= wanted else None


def read(
    stream: IO[bytes],
    shard: Shard,
    plan: ReadPlan,
    columns: Sequence[str] | None,
    start: int,
    stop: int,
    bookmark: Bookmark | None = None,
) -> Iterator[Rows]:
    """The rows from position `start` to before `stop`, without the partitions."""
    # Spark writes microseconds as INT96. Read as nanoseconds, years after 2262 would wrap around.
    int96_unit = "ns" if plan.read_options.is_legacy else "us"
    file, bookmark = _open(stream, None, int96_unit), bookmark or Bookmark()
    starts = _group_starts(file)
    begin, end = (_boundary(starts, shard.number + step, shard.total) for step in (0, 1))
    index = named_ranges(file.schema_arrow, starts[-1]) if plan.keeps_columns else {}
    if columns is not None:
        columns = columns_to_read(shard.file, [*file.schema_arrow.names, *index], columns)
        columns = [name for name in columns if name not in index]
    wanted, end = begin + start, min(end, begin + stop)
    chunks = ChunkPrefetcher(stream, file.metadata, columns, bisect.bisect_right(starts, end) - 1)
    for group, (first, group_end) in enumerate(itertools.pairwise(starts)):
        if max(first, wanted) >= min(group_end, end):
            continue
        row_bytes = file.metadata.row_group(group).total_byte_size // (group_end - first) + 1
        rows = max(1, min(_PIECE_BYTES // row_bytes, _MAX_PIECE_ROWS))
        key = shard.file, columns, group
        if (place := bookmark.take(key, wanted)) is None:
            if end < group_end:
                batches = _lasting_batches(
                    shard.file, file.metadata, rows, group, columns, int96_unit
                )
            else:
                chunks.advance(group)
                batches = file.iter_batches(rows, [group], columns, use_threads=False)
            place = _Place(first, [], batches)
        at = place.at
        for batch in itertools.chain(place.decoded, place.rest):
            low, high = max(at, wanted), min(at + batch.num_rows, end)
            if high == end < group_end:  # before the last rows, after which a caller may stop
                bookmark.keep(key, _Place(at, [batch], place.rest))
            if low < high:
                table = pa.Table.from_batches([batch.slice(low - at, high - low)])
                yield Rows(low - begin, with_ranges(table, index, low))
            at += batch.num_rows
            if at >= end:
                return
        if at != group_end:
            raise pa.ArrowInvalid(f"the row count of row group {group} does not match the footer")


def _lasting_batches(
    file: File,
    footer: pq.FileMetaData,
    rows: int,
    group: int,
    columns: Sequence[str] | None,
    int96_unit: str,
) -> Iterator[pa.RecordBatch]:
    """A row group, from a stream that outlives that of the shard."""
    with open_with(file, RangeReader) as stream:
        ChunkPrefetcher(stream, footer, columns, group + 1).advance(group)
        opened = _open(stream, footer, int96_unit)
        yield from opened.iter_batches(rows, [group], columns, use_threads=False)


def locate(stream: IO[bytes], shard: Shard, positions: Sequence[int]) -> list[Location]:
    """See `reading.locate`."""
    begin = _boundary(_group_starts(_open(stream)), shard.number, shard.total)
    return [Location("row", begin + position) for position in positions]


def count_rows(stream: IO[bytes]) -> int:
    """The rows of the whole file."""
    return _group_starts(_open(stream))[-1]


def _open(
    stream: IO[bytes], footer: pq.FileMetaData | None = None, int96_unit: str = "us"
) -> pq.ParquetFile:
    footer = pq.read_metadata(stream) if footer is None else footer
    return pq.ParquetFile(
        stream,
        metadata=footer,
        buffer_size=min(_MAX_BUFFER_BYTES, _ALL_BUFFERS_BYTES // (footer.num_columns + 1)),
        pre_buffer=False,
        coerce_int96_timestamp_unit=int96_unit,
        page_checksum_verification=True,
    )


def _group_starts(file: pq.ParquetFile) -> list[int]:
    """The first row of each row group, and the number of all rows."""
    groups = map(file.metadata.row_group, range(file.num_row_groups))
    return [0, *itertools.accumulate(group.num_rows for group in groups)]


def _boundary(starts: Sequence[int], number: int, total: int) -> int:
    """The first row of a shard: that of a row group, if one is less than half a shard away.

    Stored outputs depend on this rule.

    >>> [_boundary([0, 40, 100], number, 4) for number in range(5)]
    [0, 25, 40, 75, 100]
    """
    rows = starts[-1]
    even = rows * number // total
    after = bisect.bisect_left(starts, even)
    nearest = min(starts[max(after - 1, 0) : after + 1], key=lambda start: abs(start - even))
    return nearest if abs(nearest - even) < rows // (2 * total) else even


class ChunkPrefetcher:
    """Prefetches the chunks of the selected columns from a file in a bucket.

    It serves one stream, which reads the row groups before `end` in ascending order. Arrow's own
    `pre_buffer` holds whole row groups of any size, and reads a Python stream serially.
    """

    def __init__(
        self, stream: IO[bytes], footer: pq.FileMetaData, columns: Sequence[str] | None, end: int
    ) -> None:
        self._reader, self._footer, self._end = reader_of(stream), footer, end
        self._prefixes = ("",) if columns is None else (*(f"{name}." for name in columns),)
        self._next = 0  # the first group that was not prefetched

    def advance(self, group: int) -> None:
        """Prefetch this group, and the next ones that fit. Of a large group, the small chunks."""
        if group < self._next or not isinstance(self._reader, RangeReader):
            return
        ranges, room = [], PREFETCH_BYTES
        for number in range(group, self._end):
            chunks = sorted(self._chunks(number), key=lambda each: each[1])
            if number > group and sum(size for _, size in chunks) > room:
                break
            for offset, size in chunks:
                if (room := room - size) >= 0:
                    ranges.append((offset, size))
            self._next = number + 1
        self._reader.prefetch(ranges)

    def _chunks(self, number: int) -> Iterator[ByteRange]:
        group = self._footer.row_group(number)
        for chunk in map(group.column, range(group.num_columns)):
            if f"{chunk.path_in_schema}.".startswith(self._prefixes):
                offset = chunk.dictionary_page_offset or chunk.data_page_offset
                yield offset, chunk.total_compressed_size


def named_ranges(schema: pa.Schema, rows: int) -> dict[str, range]:
    """Return the index of a file with this schema and so many rows, by name, if it is a range."""
    with suppress(KeyError, TypeError, ValueError):  # another index, or another writer
        (index,) = schema.pandas_metadata["index_columns"]
        name, values = index["name"], range(index["start"], index["stop"], index["step"])
        # A tool that drops rows may keep the metadata. pandas then ignores it, too.
        if name is not None and str(name) not in schema.names and len(values) == rows:
            return {str(name): values}
    return {}


def with_ranges(table: pa.Table, ranges: dict[str, range], first: int) -> pa.Table:
    """Append the index to a table that begins at row `first` of its file."""
    for name, values in ranges.items():
        table = table.append_column(name, [values[first] + values.step * np.arange(len(table))])
    return table
