"""Finds the delimiter and the header of a CSV file, unless `read_options` state them."""

import csv
import functools
import itertools
import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.features.jobs.input_files.tables.dialects import AMBIGUOUS_QUOTES, Dialect
from raycons.features.jobs.input_files.tables.options import DEFAULTS, ReadOptions
from raycons.features.jobs.input_files.tables.text import Malformed, decoded, line_blocks

_DELIMITERS = (b",", b"\t", b";", b"|")
_SAMPLE_BYTES = 64 << 10
_SAMPLE_RECORDS = 100
_MAX_TITLE_LINES = 30
_NUMBER = re.compile(rb"\s*[-+]?\d[\d.,]*\s*")
_EXCEL_HINT = re.compile(rb'"?sep=([,;|\t])"?[,;\t]*\r?\n', re.IGNORECASE)
_DATE = re.compile(rb"\s*\d{1,4}[-/]\d\d?[-/]\d{1,4}([ T]\d.*)?\s*")
_YEAR = re.compile(rb"\s*(19|20)\d\d\s*")
_TEXT_AFTER_QUOTES = re.compile(rb'(^|\t)"([^"\t]|"")*" *[^"\s]')

_dialect = functools.lru_cache(Dialect)


class Header(NamedTuple):
    """The header of a file."""

    dialect: Dialect
    names: list[str | None]  # for each field; None: it has no name and is always empty
    record: bytes  # empty if the file has no header
    line: int  # from 1
    end: int  # the offset after it
    title: str  # the first of the lines above it; "": there is none
    may_be_row: bool = False  # neither the user nor the values below show that it is a header


class _Row(NamedTuple):
    record: bytes
    cells: list[bytes]
    line: int
    end: int

    @property
    def filled(self) -> int:
        return sum(1 for cell in self.cells if cell.strip())

    @property
    def is_blank(self) -> bool:
        return len(self.cells) == 1 and not self.record.strip()


def find_header(
    head: bytes, offset: int, usual: bytes, options: ReadOptions = DEFAULTS
) -> Header | None:
    r"""The header in the beginning of a file; None: the file is blank. Raises Malformed.

    It is the first line that names the columns of most lines after it, with the delimiter for which
    most lines fit. `usual` is the delimiter that the file's name suggests.

    >>> find_header(b"Prices, 2026\n\nid;price\n7;1,50\n", 0, b",")[1:6]
    (['id', 'price'], b'id;price', 3, 23, 'Prices, 2026')
    """
    if head.count(b"\n", 0, _SAMPLE_BYTES) > _MAX_TITLE_LINES:
        head = head[: head.rindex(b"\n", 0, _SAMPLE_BYTES) + 1]
    delimiters = [usual, *(each for each in _DELIMITERS if each != usual and each in head)]
    if hint := _EXCEL_HINT.match(head):
        delimiters, head = [hint[1]], b" " * (hint.end() - 1) + head[hint.end() - 1 :]
    if options.sep:
        delimiters = [options.sep.encode()]
    elif len(options.names or ()) == 1:
        delimiters = [usual]
    choices = []
    for delimiter in delimiters:
        rows = _rows(_dialect(delimiter, options), head, offset, options)
        if rows:
            share, at = _best_header(rows, options)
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
    header = _header(delimiter, rows, at, options)
    if delimiter == b"\t" and options.is_strict and not options.trusts_quotes:
        return header._replace(dialect=_tsv_dialect(header, head[header.end - offset :], options))
    return header


def _tsv_dialect(header: Header, body: bytes, options: ReadOptions) -> Dialect:
    """Quotes are plain text if only that reading is valid. Raises Malformed if it is unclear."""
    dialect, tabs = header.dialect, len(header.names) - 1
    if b'"' not in body or any(it.count(b"\t") != tabs for it in body.split(b"\n") if it.strip()):
        return dialect
    blocks = [*dialect.blocks(line_blocks([body], 0))]
    invalid = (it.data for it in blocks if it.is_irregular and it.data.count(b"\n") == 1)
    if any(map(_TEXT_AFTER_QUOTES.search, invalid)) and b'"' not in header.record:
        return _dialect(
            b"\t", replace(options, quoting=csv.QUOTE_NONE), is_spaced=dialect.is_spaced
        )
    if any(b"\n" in record for block in blocks for record in dialect.records(block)):
        raise Malformed(AMBIGUOUS_QUOTES)
    return dialect


def _rows(dialect: Dialect, head: bytes, offset: int, options: ReadOptions) -> list[_Row]:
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
        if rows or (row.filled if options.header == "infer" else not row.is_blank):
            rows.append(row)
        if len(rows) == _SAMPLE_RECORDS:
            break
    return rows


def _best_header(rows: Sequence[_Row], options: ReadOptions) -> tuple[float, int]:
    """The share of the rows that fit the header, and its place; (0, 0) if none has two columns."""
    filled = [row for row in rows if row.filled]
    if options.header != "infer":
        lines = [row for row in rows if not row.is_blank][options.header or 0 :]
        if not lines:
            raise Malformed(
                f'read_options has "header": {options.header}, but the file has no such row'
            )
        width = len(options.names or lines[0].cells)
        return sum(len(row.cells) == width > 1 for row in lines) / len(lines), rows.index(lines[0])
    for at, header in enumerate(rows[:_MAX_TITLE_LINES]):
        if len(header.cells) < 2 or not header.filled or (at and not _is_title(rows[:at], header)):
            continue
        below = [row for row in filled if row.line > header.line]
        if at and not options.is_legacy and not _stands_out(rows[at - 1], header, below, options):
            continue
        fitting = sum(_fits(header.cells, row.cells) for row in below)
        if 2 * fitting >= len(below) and (fitting or not at):
            return (fitting + 1) / (len(below) + 1), at
    return 0.0, 0


def _fits(names: Sequence[bytes], cells: Sequence[bytes]) -> bool:
    """Whether each value has a name. pandas gives none to the first columns, its index."""
    named = max((at + 1 for at, name in enumerate(names) if name.strip()), default=len(names))
    return len(cells) >= named and not any(cell.strip() for cell in cells[named:])


def _is_title(above: Sequence[_Row], header: _Row) -> bool:
    """Whether these rows can be skipped. If in doubt they cannot: a row would become the header."""
    is_prose = all(cell.startswith(b" ") for cell in header.cells[1:]) and above[-1].filled
    if is_prose or any(map(_NUMBER.fullmatch, header.cells)):
        return False
    counts = [1 if row.record.startswith(b"#") else row.filled for row in above]
    return min(counts) <= 1 and (max(counts) < header.filled or not counts[-1])


def _stands_out(above: _Row, header: _Row, below: Sequence[_Row], options: ReadOptions) -> bool:
    """Whether more than its width shows that this row is the header, and not the one above."""
    is_padded = len(above.cells) > 1 and not options.is_strict
    is_apart = not above.filled or is_padded or above.record.startswith(b"#")
    return is_apart or not all(_like_values(header, below))


def _like_values(header: _Row, below: Sequence[_Row]) -> list[bool]:
    """For each named column of numbers or dates, whether its name looks like one more value."""
    found = []
    for at, name in enumerate(header.cells):
        cells = [cell for row in below for cell in row.cells[at : at + 1] if cell.strip()]
        for kind in (_NUMBER, _DATE) if name.strip() else ():
            if 2 * sum(1 for cell in cells if kind.fullmatch(cell)) > len(cells):
                is_year = _YEAR.fullmatch(name) and not all(map(_YEAR.fullmatch, cells))
                found.append(bool(kind.fullmatch(name)) and not is_year)
    return found


def _is_data(header: _Row, below: Sequence[_Row], options: ReadOptions) -> bool:
    if all(map(_NUMBER.fullmatch, header.cells)):
        return True
    has_index = not header.cells[0]  # as pandas writes it
    return not (options.is_legacy or has_index) and {*_like_values(header, below)} == {True}


def _header(delimiter: bytes, rows: Sequence[_Row], at: int, options: ReadOptions) -> Header:
    header, below = rows[at], rows[at + 1 :]
    width = len(options.names or header.cells)
    is_spaced = options.header is not None and _is_spaced(header, delimiter, options)
    tabs = width - 1 if delimiter == b"\t" and not options.trusts_quotes else 0
    dialect = _dialect(delimiter, options, is_spaced=is_spaced, tabs=tabs)
    if options.header is None:
        begin = header.end - len(header.record) - 1
        return Header(
            dialect, [*(options.names or map(str, range(width)))], b"", header.line - 1, begin, ""
        )
    if options.names:
        return Header(dialect, [*options.names], header.record, header.line, header.end, "")
    try:
        if b"\0" in header.record or header.record.startswith((b"PK\3\4", b"PAR1\x15")):
            raise Malformed('expected text. If it is not UTF-8, set "encoding" in read_options=')
        cells = [decoded(cell).strip() for cell in dialect.fields(header.record)]
        if options.header == "infer" and _is_data(header, below, options) and not _counts_up(cells):
            raise Malformed(
                "expected a header with column names but found values. Pass "
                'read_options={"names": [...]}, or {"header": 0} if this line is the header'
            )
        if options.is_strict and options.header == "infer" and _may_be_title(header, below):
            raise Malformed(
                'this line could be a title or the header. Pass read_options={"header": 1} to skip '
                'it, or {"header": 0} if it is the header'
            )
    except Malformed as error:
        raise Malformed(f"line {header.line}: {error}") from None
    names: list[str | None] = []
    taken: set[str | None] = set()
    repeats: Counter[str] = Counter()
    for number, cell in enumerate(cells):
        has_values = any(b"".join(row.cells[number : number + 1]).strip() for row in below)
        name = first = cell or f"Unnamed: {number}"  # as in pandas, and so is the next
        while name in taken:
            repeats[first] += 1
            name = f"{first}.{repeats[first]}"
        names.append(name if cell or has_values or not any(cells) else None)
        taken.add(names[-1])
    title = (
        rows[0].record.decode(errors="replace").strip() if at and options.header == "infer" else ""
    )
    may_be_row = options.header == "infer" and not (title or _is_evident(header, below))
    return Header(dialect, names, header.record, header.line, header.end, title, may_be_row)


def _is_spaced(header: _Row, delimiter: bytes, options: ReadOptions) -> bool:
    """Whether a space follows each delimiter of the header."""
    if options.is_strict and (quote := options.quote.encode()):
        bare = b"name".join(header.record.split(quote)[::2])
        header = header._replace(record=bare, cells=bare.split(delimiter))
    return delimiter != b" " and header.record.count(delimiter + b" ") >= header.filled - 1 > 0


def _may_be_title(header: _Row, below: Sequence[_Row]) -> bool:
    """Whether it names only the first of three or more columns, as a spreadsheet pads a title."""
    is_padded = header.filled == 1 and len(header.cells) > 2 and bool(header.cells[0])
    return is_padded and any(row.filled > 1 and _is_title([header], row) for row in below[:1])


def _is_evident(header: _Row, below: Sequence[_Row]) -> bool:
    """Whether this row has only words, and some column below it has numbers or dates."""
    has_values = any(_NUMBER.fullmatch(it) or _DATE.fullmatch(it) for it in header.cells)
    return not has_values and bool(_like_values(header, below))


def _counts_up(cells: Sequence[str]) -> bool:
    """Whether these are the names that pandas gives to columns without any."""
    return list(cells) == [str(number) for number in range(len(cells))]
