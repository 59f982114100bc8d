"""Reads a shard of a text file, whatever the format of its records.

A record belongs to the shard in which its first byte lies. Positions count the records that are not
blank, good or bad, so they depend neither on the types nor on the columns that are read.

A block is parsed at once. If that fails, each record is checked by itself, and the rest is halved
until those that do not fit their types are alone.
"""

import functools
import itertools
from collections.abc import Iterator, Sequence
from typing import Protocol

import pyarrow as pa

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables import text
from raycons.features.jobs.input_files.tables.options import ReadOptions
from raycons.features.jobs.input_files.tables.shards import BadRow, Location, Rows, Shard
from raycons.features.jobs.input_files.tables.text import Block, Malformed, Text

_SHOWN_BYTES = 1000  # of a bad row


class Syntax(Protocol):
    """Where the records of an open file are."""

    file: File
    text: Text
    start: int  # the offset of the first record
    first_line: int

    def blocks(self, offset: int) -> Iterator[Block]:
        """The blocks from a record on that begins at this offset or before, or from the next."""

    def blocks_at(self, offset: int) -> Iterator[Block]:
        """The blocks from the record on that begins exactly at this offset."""

    def split(self, block: Block) -> list[bytes]:
        """All records of a block, without their line feeds."""

    def is_row(self, record: bytes) -> bool:
        """Whether a record is not blank."""


class Parser(Protocol):
    """Makes tables of records. Both methods raise Malformed."""

    def parse(self, records: Sequence[bytes]) -> pa.Table:
        """A row for each record. The cause is right only for a single, normalized record."""

    def normalize(self, record: bytes) -> bytes:
        """The record in a spelling that `parse` takes."""


def read(syntax: Syntax, parser: Parser, shard: Shard, start: int) -> Iterator[Rows | BadRow]:
    """The rows from position `start` on."""
    position = 0
    begin, end = _byte_range(syntax, shard)
    for block in syntax.blocks(begin) if begin < end else ():
        if block.offset >= end:
            return
        _, records = _within(syntax, block, begin, end)
        records = list(filter(syntax.is_row, records))
        skipped = max(0, start - position)
        if wanted := records[skipped:]:
            yield from parse(parser, wanted, position + skipped, is_irregular=block.is_irregular)
        position += len(records)


@functools.lru_cache(maxsize=64)
def line_index(_file: File, _options: ReadOptions) -> dict[int, int]:
    """Return this process's sparse index of a file: line numbers, by the offsets of records.

    Only the text before a record shows its line number, and in CSV whether it is inside quotes.
    With the index, a process scans that text once at most, and not at all if the job has stored an
    index. Any thread may add entries.
    """
    return {}


def scan(syntax: Syntax, offset: int) -> Iterator[tuple[int, Block]]:
    """Yield each block after its line number, from the last known record up to `offset` on."""
    index = line_index(syntax.file, syntax.text.options) if syntax.text.is_plain else {}
    earlier = (entry for entry in index.copy().items() if entry[0] <= offset)
    known, line = max(earlier, default=(syntax.start, syntax.first_line))
    for block in syntax.blocks_at(known):
        if block.offset >= known + text.CHUNK_BYTES // 2:
            index[known := block.offset] = line
        yield line, block
        line += block.data.count(b"\n")


def locate(syntax: Syntax, shard: Shard, positions: Sequence[int]) -> list[Location]:
    """See `reading.locate`."""
    lines = dict.fromkeys(positions, 0)
    begin, end = _byte_range(syntax, shard)
    position, last = 0, max(positions)
    for block_line, block in scan(syntax, begin):
        if block.offset >= end:
            break
        offset, records = _within(syntax, block, begin, end)
        line = block_line + block.data.count(b"\n", 0, offset - block.offset)
        for record in records:
            if syntax.is_row(record):
                if position in lines:
                    lines[position] = line
                position += 1
            line += record.count(b"\n") + 1
        if position > last:
            break
    if position <= last:
        raise IndexError(f"{shard} has {position} rows, and none at position {last}")
    return [Location("line", lines[each]) for each in positions]


def sample(syntax: Syntax, size_bytes: int) -> Iterator[list[bytes]]:
    """The regular records in about so many first bytes, block by block."""
    for block in syntax.blocks(syntax.start):
        if not block.is_irregular and (rows := list(filter(syntax.is_row, syntax.split(block)))):
            yield rows
        if block.offset + len(block.data) >= size_bytes:
            return


def parse(
    parser: Parser, records: Sequence[bytes], first: int = 0, *, is_irregular: bool = False
) -> Iterator[Rows | BadRow]:
    """The rows of records, of which the first has this position."""
    try:
        table = None if is_irregular else parser.parse(records)
    except Malformed:
        table = None
    if table is not None:
        yield Rows(first, table)
        return

    def halved(at: int, normal: Sequence[bytes]) -> Iterator[Rows | BadRow]:
        try:
            table = parser.parse(normal)
        except Malformed as error:
            table, cause = None, str(error)
        if table is not None:
            yield Rows(first + at, table)
        elif half := len(normal) // 2:
            yield from halved(at, normal[:half])
            yield from halved(at + half, normal[half:])
        else:
            yield _bad_row(first + at, cause, records[at])

    checked = (_normalized(parser, record) for record in records)
    at = 0
    for is_bad, group in itertools.groupby(checked, lambda each: isinstance(each, str)):
        run = list(group)
        if is_bad:
            for place, cause in enumerate(run, at):
                yield _bad_row(first + place, str(cause), records[place])
        else:
            yield from halved(at, run)  # type: ignore[arg-type]
        at += len(run)


def _normalized(parser: Parser, record: bytes) -> bytes | str:
    """The record, or the cause for which it is bad."""
    try:
        return parser.normalize(record)
    except Malformed as error:
        return str(error)


def _bad_row(position: int, cause: str, record: bytes) -> BadRow:
    shown = record[:_SHOWN_BYTES].removesuffix(b"\r").decode(errors="backslashreplace")
    return BadRow(position, cause, shown)


def _byte_range(syntax: Syntax, shard: Shard) -> tuple[int, float]:
    """Where the shard's records begin. Stored outputs depend on this rule."""
    file, number, total, _ = shard
    if not syntax.text.is_plain:
        return syntax.start, 0 if number else float("inf")
    return max(syntax.start, file.size * number // total), file.size * (number + 1) // total


def _within(syntax: Syntax, block: Block, begin: int, end: float) -> tuple[int, list[bytes]]:
    """The records of a block that begin in a range, and the offset of the first."""
    if block.offset + len(block.data) <= begin:
        return block.offset, []
    records = syntax.split(block)
    if begin <= block.offset and block.offset + len(block.data) <= end:
        return block.offset, records
    offsets = itertools.accumulate((len(each) + 1 for each in records), initial=block.offset)
    inside = [pair for pair in zip(offsets, records, strict=False) if begin <= pair[0] < end]
    return inside[0][0] if inside else block.offset, [record for _, record in inside]
