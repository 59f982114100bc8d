"""Makes the plan of a job, and reads a shard of any format."""

import contextlib
import logging
import lzma
import math
import sys
import zlib
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import IO, Any

import pyarrow as pa
from msgspec.structs import replace

from raycons.errors import FileChanged, FileDamaged, FileUnreachable
from raycons.features.jobs.input_files.file import File, open_with
from raycons.features.jobs.input_files.ranges import BlockReader, RangeReader
from raycons.features.jobs.input_files.tables import csv, jsonl, parquet, records
from raycons.features.jobs.input_files.tables.columns import (
    decode_types,
    encode_types,
    given_types,
    overridden,
)
from raycons.features.jobs.input_files.tables.csv import CsvFile
from raycons.features.jobs.input_files.tables.formats import format_of
from raycons.features.jobs.input_files.tables.jsonl import JsonArrayFile, JsonLinesFile
from raycons.features.jobs.input_files.tables.options import DEFAULTS, ReadOptions
from raycons.features.jobs.input_files.tables.records import Syntax, line_index, scan
from raycons.features.jobs.input_files.tables.shards import (
    TARGET_SHARDS,
    BadRow,
    Location,
    ReadPlan,
    RowCount,
    Rows,
    Shard,
    shard_bytes_for,
)
from raycons.features.jobs.input_files.tables.text import CHUNK_BYTES, Malformed, Text

logger = logging.getLogger(__name__)

SAMPLE_FILES = 32
SAMPLE_BYTES = 32 << 20  # of all these files together
COUNT_SAMPLE_BYTES = 4 << 20  # of a plain file that is too large to count

# The errors of the stream itself are none of these.
_DAMAGE = (pa.ArrowException, OSError, EOFError, zlib.error, lzma.LZMAError)


def plan_reading(
    inputs: Sequence[File],
    shards: int = TARGET_SHARDS,
    column_types: Mapping[str, Any] | None = None,
    options: ReadOptions = DEFAULTS,
) -> ReadPlan:
    """The plan for a job that begins with these files, and should have so many shards or more.

    It reads a sample of the text files for their types. Raises BadArgument and FileUnreachable.
    """
    of_csv, of_json = infer_types(sample_of(inputs), options)
    for note in (*of_csv.notes, *of_json.notes):
        logger.warning("%s", note)
    plan = ReadPlan(
        shard_bytes_for(inputs, shards),
        max_small_shards=shards,
        csv_types=encode_types(of_csv.types),
        json_types=encode_types(of_json.types),
        read_options=options,
        keeps_columns=True,
    )
    return with_column_types(plan, column_types)


def sample_of(inputs: Sequence[File]) -> list[File]:
    """Return the text files from which to infer the types of these inputs."""
    texts = [each for each in inputs if each.size and format_of(each) != "parquet"]
    return texts[:: -(-len(texts) // SAMPLE_FILES) or 1]


def infer_types(
    sample: Sequence[File], options: ReadOptions
) -> tuple[csv.Inference, jsonl.Inference]:
    """Read the beginning of each file. Raises FileUnreachable."""
    of_csv, of_json = csv.Inference(), jsonl.Inference()
    for file in sample:
        # Such a file fails later, and alone.
        with contextlib.suppress(FileChanged, FileDamaged), _opened(file) as stream:
            match _open_text(file, stream, options):
                case CsvFile() as table:
                    of_csv.add(table, SAMPLE_BYTES // len(sample))
                case JsonLinesFile() as lines:
                    of_json.add(lines, SAMPLE_BYTES // len(sample))
    return of_csv, of_json


def with_column_types(plan: ReadPlan, column_types: Mapping[str, Any] | None) -> ReadPlan:
    """The plan with the user's types for columns of text files. Shards and positions stay."""
    given = given_types({} if column_types is None else column_types)
    return replace(
        plan,
        csv_types=encode_types(overridden(decode_types(plan.csv_types), given)),
        json_types=encode_types(decode_types(plan.json_types) | given),
    )


def read_shard(
    shard: Shard,
    plan: ReadPlan,
    columns: Sequence[str] | None = None,
    start: int = 0,
    bookmark: parquet.Bookmark | None = None,
) -> Iterator[Rows | BadRow]:
    """The rows of a shard from position `start` on, in order and in pieces of a few megabytes.

    In JSON Lines, a piece may have keys that the plan's sample and other pieces lack. Raises
    FileChanged, FileDamaged and FileUnreachable, possibly after some rows. A reader of many shards
    passes the same `bookmark` for all.
    """
    with _opened(shard.file) as stream:
        for piece in read_span(shard, start, partial(_pieces, stream, plan, columns, bookmark)):
            if isinstance(piece, Rows):
                piece = Rows(piece.first, _with_partitions(piece.table, shard.file, columns))
            yield piece


def locate(shard: Shard, plan: ReadPlan, positions: Sequence[int]) -> list[Location]:
    """Where the rows at these positions of a shard are in its file.

    It may read the file up to the shard's end, so ask once for all. Raises as `read_shard` does.
    """
    if not positions:
        return []
    with _opened(shard.file) as stream:
        if format_of(shard.file) == "parquet":
            return locate_in_span(shard, positions, partial(parquet.locate, stream))
        syntax = _open_text(shard.file, stream, plan.read_options)
        assert syntax is not None, "a blank file has no rows"
        if isinstance(syntax, JsonArrayFile):  # whose first part has all rows
            return locate_in_span(
                shard, positions, lambda _, rows: [Location("row", at) for at in rows]
            )
        return locate_in_span(shard, positions, partial(records.locate, syntax))


def count_rows(file: File) -> int | None:
    """The rows of a Parquet file, by its footer; None for other formats. Raises as `read_shard`."""
    if format_of(file) != "parquet":
        return None
    with _opened(file) as stream:
        return parquet.count_rows(stream) if file.size else 0


def scan_rows(file: File, max_bytes: int, options: ReadOptions = DEFAULTS) -> RowCount:
    """Count the rows of any file; in more than so much text, estimate. Raises as `read_shard`."""
    if (rows := count_rows(file)) is not None:
        return RowCount((rows,))
    with _opened(file) as stream:
        syntax = _open_text(file, stream, options)
        return _count_records(syntax, file.size, max_bytes, stream.tell) if syntax else RowCount(())


def index_lines(file: File, parts: int, options: ReadOptions) -> tuple[tuple[int, int], ...]:
    """Index the even parts of a plain text file. If that fails, its workers will report why."""
    with contextlib.suppress(FileChanged, FileDamaged, FileUnreachable), _opened(file) as stream:
        if syntax := _open_text(file, stream, options):
            return _index_parts(syntax, parts)
    return ()


def _pieces(
    stream: IO[bytes],
    plan: ReadPlan,
    columns: Sequence[str] | None,
    bookmark: parquet.Bookmark | None,
    shard: Shard,
    start: int,
    stop: int,
) -> Iterator[Rows | BadRow]:
    file = shard.file
    stream.seek(0)
    if format_of(file) == "parquet":
        if file.size:
            yield from parquet.read(stream, shard, plan, columns, start, stop, bookmark)
    elif syntax := _open_text(file, stream, plan.read_options):
        types = decode_types(plan.csv_types if isinstance(syntax, CsvFile) else plan.json_types)
        yield from records.read(syntax, syntax.parser(types, columns), shard, start)


def _open_text(
    file: File, stream: IO[bytes], options: ReadOptions
) -> CsvFile | JsonLinesFile | None:
    return (CsvFile if format_of(file) == "csv" else JsonLinesFile).open(
        file, Text(stream, options)
    )


@contextlib.contextmanager
def _opened(file: File) -> Iterator[IO[bytes]]:
    with open_with(file, RangeReader if format_of(file) == "parquet" else BlockReader) as stream:
        try:
            yield stream
        except MemoryError:
            raise
        except Malformed as error:
            raise FileDamaged(f"{file}: {error}") from None
        except UnicodeError as error:
            raise FileDamaged(
                f'{file} is damaged or needs a different "encoding" in read_options=: {error}'
            ) from None
        except _DAMAGE as error:
            raise FileDamaged(f"{file} is damaged: {str(error).strip()}") from error


def _with_partitions(table: pa.Table, file: File, columns: Sequence[str] | None) -> pa.Table:
    """Add the partitions, and put the `columns` in their order."""
    rows = table.num_rows
    for name, value in file.partitions.items():
        if name not in table.column_names:
            table = table.append_column(name, pa.repeat(pa.scalar(value, pa.string()), rows))
    return table if columns is None else table.select(columns)


def read_span(
    shard: Shard, start: int, read: Callable[[Shard, int, int], Iterator[Rows | BadRow]]
) -> Iterator[Rows | BadRow]:
    """Yield the rows of any shard from position `start` on.

    `read` gets an even part, the first position in it, and the end of those that are needed.
    """
    if shard.span is None:
        yield from read(shard, start, sys.maxsize)
    for part, first, end, shift in _extents(shard):
        for piece in read(part, max(first, start - shift), end) if start - shift < end else ():
            if isinstance(piece, BadRow):
                reached = piece.position + 1
                yield piece._replace(position=piece.position + shift)
            else:
                reached = min(end, piece.first + len(piece.table))
                yield Rows(piece.first + shift, piece.table[: reached - piece.first])
            if reached == end:
                break


def locate_in_span[T](
    shard: Shard, positions: Sequence[int], locate: Callable[[Shard, Sequence[int]], list[T]]
) -> list[T]:
    """Return the locations of the rows at these positions of any shard."""
    if shard.span is None:
        return locate(shard, positions)
    found: dict[int, T] = {}
    for part, first, end, shift in _extents(shard):
        if inside := [at for at in positions if first <= at - shift < end]:
            found.update(zip(inside, locate(part, [at - shift for at in inside]), strict=True))
    return [found[at] for at in positions]


def _extents(shard: Shard) -> Iterator[tuple[Shard, int, int, int]]:
    """Yield each extent's part and range, and what to add for a position in the shard."""
    position = 0
    for number, total, first, end in shard.span.extents if shard.span else ():
        yield Shard(shard.file, number, total), first, end, position - first
        position += end - first


def _count_records(
    syntax: Syntax, size_bytes: int, max_bytes: int, bytes_read: Callable[[], int]
) -> RowCount:
    """Count the rows in each even part of a file, or estimate them if its text is too long.

    `bytes_read` returns the position in the file as it is stored.
    """
    can_seek, max_bytes = syntax.text.is_plain, max(max_bytes, CHUNK_BYTES)
    if can_seek and size_bytes > max_bytes:
        max_bytes = min(max_bytes, COUNT_SAMPLE_BYTES)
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


def _index_parts(syntax: Syntax, parts: int) -> tuple[tuple[int, int], ...]:
    """Scan a whole file, and return an entry of the `line_index` just before each even part."""
    blocks = [(block.offset, line) for line, block in scan(syntax, syntax.start)]
    starts = (syntax.file.size * number // parts for number in range(parts))
    counts = {bisect_right(blocks, start, key=lambda each: each[0]) for start in starts}
    return (*(blocks[count - 1] for count in sorted(counts) if count),)
