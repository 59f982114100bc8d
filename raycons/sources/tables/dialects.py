"""The syntax of CSV: where records and fields end, which delimiter a file has, and its header.

A quote opens a field only at the field's beginning, and must close it at its end. If it does not,
its line is a record by itself. So a stray quote costs one row, and does not swallow those after it.
"""

from __future__ import annotations

import functools
import itertools
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raycons.sources.tables.text import Block, Malformed, decoded, line_blocks

MAX_QUOTED_BYTES = 16 << 20  # a quote that is open for longer is a stray one

_DELIMITERS = (b",", b"\t", b";", b"|")
_SAMPLE_BYTES = 64 << 10
_SAMPLE_RECORDS = 100
_MAX_TITLE_LINES = 30
_NUMBER = re.compile(rb"\s*[-+]?\d[\d.,]*\s*")
_EXCEL_HINT = re.compile(rb'"?sep=([,;|\t])"?[,;\t]*\r?\n', re.IGNORECASE)


class Dialect:
    """Splits the text of files with one delimiter; `is_spaced`: spaces follow each delimiter."""

    def __init__(self, delimiter: bytes, *, is_spaced: bool = False) -> None:
        self.delimiter = delimiter
        self.is_spaced = is_spaced
        between = re.escape(delimiter)
        spaces = b" *+" * is_spaced
        # Repeated groups are atomic: before Python 3.11.5, `(?:...)*+` keeps a failed last round.
        inside = rb'[^"]*+(?>""[^"]*+)*+'
        field = rb'%b(?:"%b" *+\r*+|(?!")[^%b\n]*+)' % (spaces, inside, between)
        leading = b"(?>%b%b)*+" % (field, between)
        self._record = re.compile(leading + field + b"\n")
        self._records = re.compile(b"(?>%b)*+" % self._record.pattern)
        self._open = re.compile(rb'%b%b"%b\Z' % (leading, spaces, inside))
        self._field = re.compile(
            rb'%b(?:"(%b)"( *+)(?=%b|\Z)|([^%b]*+))' % (spaces, inside, between, between)
        )

    def blocks(self, lines: Iterable[Block]) -> Iterator[Block]:
        """The same text in blocks of whole records; `lines` begin with a record."""
        offset, data = 0, b""
        for block in itertools.chain(lines, [None]):
            if block is not None:
                offset, data = block.offset - len(data), data + block.data
            at = 0
            while at < len(data):
                regular = self._records.match(data, at) if data.find(b'"', at) >= 0 else None
                end = regular.end() if regular else len(data)
                if end > at:
                    yield Block(offset + at, data[at:end])
                elif block and len(data) - at < MAX_QUOTED_BYTES and self._open.match(data, at):
                    break
                else:
                    end = data.index(b"\n", at) + 1
                    yield Block(offset + at, data[at:end], is_irregular=True)
                at = end
            offset, data = offset + at, data[at:]

    def records(self, block: Block) -> list[bytes]:
        r"""The records of a block, without their line feeds.

        >>> Dialect(b",").records(Block(0, b'1,"a\nb"\n2,5" nail\n'))
        [b'1,"a\nb"', b'2,5" nail']
        """
        if block.is_irregular or b'"' not in block.data:
            return block.data.split(b"\n")[:-1]
        return [record[:-1] for record in self._record.findall(block.data)]

    def fields(self, record: bytes) -> list[bytes]:
        """The values of a record; raises Malformed. Between tabs, a stray quote is just text."""
        record = record.rstrip(b"\r")  # `csv.writer` on Windows may write two
        if b'"' not in record and not self.is_spaced:
            return record.split(self.delimiter)
        found: list[bytes] = []
        at = 0
        while at <= len(record):
            field = self._field.match(record, at)
            assert field is not None
            quoted, spaces, bare = field.groups()
            if quoted is None and bare.startswith(b'"') and self.delimiter != b"\t":
                raise Malformed(
                    f"the quote that opens field {len(found) + 1} does not close at the field's end"
                )
            found.append(bare if quoted is None else quoted.replace(b'""', b'"') + spaces)
            at = field.end() + 1
        return found


@functools.cache
def _dialect(delimiter: bytes, *, is_spaced: bool = False) -> Dialect:
    return Dialect(delimiter, is_spaced=is_spaced)


class Header(NamedTuple):
    """The header of a file."""

    dialect: Dialect
    names: list[str | None]  # for each field; None: it has no name and is always empty
    record: bytes
    line: int  # from 1
    end: int  # the offset after it
    title: str  # the first of the lines above it; "": there is none


class _Row(NamedTuple):
    record: bytes
    cells: list[bytes]
    line: int
    end: int

    @property
    def filled(self) -> int:
        return sum(1 for cell in self.cells if cell.strip())


def find_header(head: bytes, offset: int, usual: bytes) -> Header | None:
    r"""The header in the beginning of a file; None: the file is blank. Raises Malformed.

    It is the first line that names the columns of most lines after it, with the delimiter for which
    most lines fit. `usual` is the delimiter that the file's name suggests.

    >>> find_header(b"Prices, 2026\n\nid;price\n7;1,50\n", 0, b",")[1:]
    (['id', 'price'], b'id;price', 3, 23, 'Prices, 2026')
    """
    if head.count(b"\n", 0, _SAMPLE_BYTES) > _MAX_TITLE_LINES:
        head = head[: head.rindex(b"\n", 0, _SAMPLE_BYTES) + 1]
    delimiters = [usual, *(each for each in _DELIMITERS if each != usual and each in head)]
    if hint := _EXCEL_HINT.match(head):
        delimiters, head = [hint[1]], b" " * (hint.end() - 1) + head[hint.end() - 1 :]
    choices = []
    for delimiter in delimiters:
        rows = _rows(_dialect(delimiter), head, offset)
        if any(row.filled for row in rows):
            share, at = _best_header(rows)
            rank = share, -at if share else 0, len(rows[at].cells)
            choices.append((rank, delimiter, rows, at))
    if not choices:
        return None
    # A line that fits a header above it is a row, however well another delimiter splits the rest.
    in_tables = {
        row.line
        for (share, _, _), _, rows, at in choices
        for row in rows[at + 1 :]
        if share and _fits(rows[at].cells, row.cells)
    }
    choices = [choice for choice in choices if choice[2][choice[3]].line not in in_tables]
    _, delimiter, rows, at = max(choices, key=lambda choice: choice[0])
    return _header(delimiter, rows, at)


def _rows(dialect: Dialect, head: bytes, offset: int) -> list[_Row]:
    blocks = dialect.blocks(line_blocks([head], offset))
    records = itertools.chain.from_iterable(map(dialect.records, blocks))
    rows: list[_Row] = []
    line = 1
    for record in records:
        try:
            cells = dialect.fields(record)
        except Malformed:
            cells = [record]
        offset += len(record) + 1
        row = _Row(record, cells, line, offset)
        line += record.count(b"\n") + 1
        if rows or row.filled:
            rows.append(row)
        if len(rows) == _SAMPLE_RECORDS:
            break
    return rows


def _best_header(rows: Sequence[_Row]) -> tuple[float, int]:
    """The share of the rows that fit the header, and its place; (0, 0) if none has two columns."""
    filled = [row for row in rows if row.filled]
    for at, header in enumerate(rows[:_MAX_TITLE_LINES]):
        if len(header.cells) < 2 or not header.filled or (at and not _is_title(rows[:at], header)):
            continue
        below = [row for row in filled if row.line > header.line]
        fitting = sum(_fits(header.cells, row.cells) for row in below)
        if 2 * fitting >= len(below) and (fitting or not at):
            return (fitting + 1) / (len(below) + 1), at
    return 0.0, 0


def _fits(names: Sequence[bytes], cells: Sequence[bytes]) -> bool:
    """Whether each value has a name. pandas gives none to the first columns, its index."""
    named = max(at for at, name in enumerate(names) if name.strip()) + 1
    return len(cells) >= named and not any(cell.strip() for cell in cells[named:])


def _is_title(above: Sequence[_Row], header: _Row) -> bool:
    """Whether these rows can be skipped. If in doubt they cannot: a row would become the header."""
    is_prose = all(cell.startswith(b" ") for cell in header.cells[1:]) and above[-1].filled
    if is_prose or any(map(_NUMBER.fullmatch, header.cells)):
        return False
    counts = [1 if row.record.startswith(b"#") else row.filled for row in above]
    return min(counts) <= 1 and (max(counts) < header.filled or not counts[-1])


def _header(delimiter: bytes, rows: Sequence[_Row], at: int) -> Header:
    header, below = rows[at], rows[at + 1 :]
    is_spaced = (
        len(header.cells) > 1 and header.record.count(delimiter + b" ") >= header.filled - 1 > 0
    )
    dialect = _dialect(delimiter, is_spaced=is_spaced)
    try:
        if b"\0" in header.record or header.record.startswith((b"PK\3\4", b"PAR1\x15")):
            raise Malformed("expected text, in UTF-8 or with a byte order mark")
        cells = [decoded(cell).strip() for cell in dialect.fields(header.record)]
        if all(_NUMBER.fullmatch(cell) for cell in header.cells) and not _counts_up(cells):
            raise Malformed("expected a header with the names of the columns, and found numbers")
    except Malformed as error:
        raise Malformed(f"line {header.line}: {error}") from None
    names: list[str | None] = []
    for number, cell in enumerate(cells):
        has_values = any(b"".join(row.cells[number : number + 1]).strip() for row in below)
        name = first = cell or f"Unnamed: {number}"  # as in pandas, and so is the next
        for repeat in itertools.count(1):
            if name not in names:
                break
            name = f"{first}.{repeat}"
        names.append(name if cell or has_values else None)
    title = rows[0].record.decode(errors="replace").strip() if at else ""
    return Header(dialect, names, header.record, header.line, header.end, title)


def _counts_up(cells: Sequence[str]) -> bool:
    """Whether these are the names that pandas gives to columns without any."""
    return list(cells) == [str(number) for number in range(len(cells))]
