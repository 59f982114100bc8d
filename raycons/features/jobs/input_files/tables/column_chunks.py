"""Prefetches the chunks of the selected columns from a Parquet file in a bucket.

Arrow's own `pre_buffer` holds whole row groups of any size, and reads a Python stream serially.
"""

from collections.abc import Iterator, Sequence
from typing import IO

import pyarrow.parquet as pq

from raycons.features.jobs.input_files.file import reader_of
from raycons.features.jobs.input_files.ranges import ByteRange, RangeReader

PREFETCH_BYTES = 16 << 20


class ChunkPrefetcher:
    """For one stream, which reads the row groups before `end` in ascending order."""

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
