"""Counts and indexes the rows of a text file, without parsing them."""

import math
from bisect import bisect_right
from collections.abc import Callable

from raycons.features.jobs.input_files.tables.line_index import line_index
from raycons.features.jobs.input_files.tables.records import Syntax, scan
from raycons.features.jobs.input_files.tables.shards import RowCount
from raycons.features.jobs.input_files.tables.text import CHUNK_BYTES

SAMPLE_BYTES = 4 << 20  # of a plain file that is too large to count


def count_records(
    syntax: Syntax, size_bytes: int, max_bytes: int, bytes_read: Callable[[], int]
) -> RowCount:
    """Count the rows in each even part of a file, or estimate them if its text is too long.

    `bytes_read` returns the position in the file as it is stored.
    """
    can_seek, max_bytes = syntax.text.is_plain, max(max_bytes, CHUNK_BYTES)
    if can_seek and size_bytes > max_bytes:
        max_bytes = min(max_bytes, SAMPLE_BYTES)
    parts = math.ceil(size_bytes / CHUNK_BYTES) if can_seek else 1
    ends = [*(size_bytes * number // parts for number in range(1, parts)), math.inf]
    counts, part = [0] * parts, 0
    for _, block in scan(syntax, syntax.start):
        offset = block.offset
        for record in syntax.split(block):
            while offset >= ends[part]:
                part += 1
            counts[part] += syntax.is_row(record)
            offset += len(record) + 1
        if offset > max_bytes + 1:  # the last line may have got a line feed
            rows = sum(counts) * size_bytes // (offset if can_seek else bytes_read())
            return RowCount((rows,), can_seek, is_exact=False)
    lines = line_index(syntax.file, syntax.text.options).copy()
    return RowCount((*counts,), can_seek, lines=(*sorted(lines.items()),))


def index_parts(syntax: Syntax, parts: int) -> tuple[tuple[int, int], ...]:
    """Scan a whole file, and return an entry of the `line_index` just before each even part."""
    blocks = [(block.offset, line) for line, block in scan(syntax, syntax.start)]
    starts = (syntax.file.size * number // parts for number in range(parts))
    counts = {bisect_right(blocks, start, key=lambda each: each[0]) for start in starts}
    return (*(blocks[count - 1] for count in sorted(counts) if count),)
