"""The syntax of CSV: where records and fields end.

A quote opens a field only at the field's beginning, and must close it at its end. If it does not,
its line is a record by itself. So a stray quote costs one row, and does not swallow those after it.

Outside quotes, pandas escapes quotes and the escape character, and Spark escapes nothing. Both put
quotes around a delimiter or a line end. So an escape protects those only in a file without quoting,
and a field that pandas cannot have written, such as a Windows path, is read literally.
"""

import itertools
import re
from collections.abc import Iterable, Iterator

from raycons.features.jobs.input_files.tables.options import DEFAULTS, ReadOptions
from raycons.features.jobs.input_files.tables.text import Block, Malformed

MAX_QUOTED_BYTES = 16 << 20  # a quote that is open for longer is a stray one
AMBIGUOUS_QUOTES = (
    "quotes enclose lines that look like rows. If they are rows, pass "
    'read_options={"quoting": csv.QUOTE_NONE}. If not, pass csv.QUOTE_MINIMAL. '
    "Either way, use a new output"
)

_MANY_ROWS = 10  # between two quotes in a TSV file show that these are plain text
_NEVER = b"(?!)"


class Dialect:
    """Splits the text of files with one delimiter.

    `is_spaced`: spaces follow each delimiter. `tabs`: those in each row of a TSV file whose quotes
    may be plain text; 0 for any other file.
    """

    def __init__(
        self,
        delimiter: bytes,
        options: ReadOptions = DEFAULTS,
        *,
        is_spaced: bool = False,
        tabs: int = 0,
    ) -> None:
        self.delimiter = delimiter
        self.is_spaced = is_spaced
        self.quote, self.escape = options.quote.encode(), (options.escapechar or "").encode()
        self._tabs = tabs
        between, quote, escape = map(re.escape, (delimiter, self.quote, self.escape))
        spaces = b" *+" * is_spaced
        padding = b"" if delimiter == b" " else b" *+"
        plain = b"[^%b%b]*+" % (quote, escape) if quote else b""
        special = b"[%b%b%b\r\n]" % (between, re.escape(options.quotechar or '"').encode(), escape)
        quote = quote or _NEVER
        pairs, bare = quote * 2, b"[^%b\n]*+" % between
        if escape:
            pairs += b"|%b(?s:.)" % escape
        if escape and not self.quote:
            bare = b"[^%b%b\n]*+" % (between, escape)
            bare += rb"(?:%b(?s:.|\Z)%b)*+" % (escape, bare)
        inside = b"%b(?:(?:%b)%b)*+" % (plain, pairs, plain)
        field = rb"%b(?:%b%b\r*+|(?!%b)%b)" % (spaces, quote + inside + quote, padding, quote, bare)
        leading = b"(?:%b%b)*+" % (field, between)
        self._record = re.compile(leading + field + b"\n")
        self._records = re.compile(b"(?:%b)*+" % self._record.pattern)
        self._open = re.compile(rb"%b%b(?:%b%b|%b)\Z" % (leading, spaces, quote, inside, bare))
        self._field = re.compile(
            rb"%b(?:%b(%b)%b(%b)(?=%b|\Z)|(%b))"
            % (spaces, quote, inside, quote, padding, between, bare)
        )
        self._special = re.compile(special)
        self._escaped = re.compile(b"%b(%b)" % (escape or _NEVER, special))
        self._escaped_in_quotes = re.compile(b"%b|%b(%b)" % (self._escaped.pattern, quote, quote))

    def blocks(self, lines: Iterable[Block]) -> Iterator[Block]:
        """The same text in blocks of whole records; `lines` begin with a record."""
        offset, data = 0, b""
        for block in itertools.chain(lines, [None]):
            if block is not None:
                offset, data = block.offset - len(data), data + block.data
            at = 0
            while at < len(data):
                end = self._regular_end(data, at)
                if end > at:
                    yield Block(offset + at, data[at:end])
                elif doubtful := self._record.match(data, at):
                    is_text = self._rows_in(doubtful[0]) >= _MANY_ROWS
                    end = data.index(b"\n", at) + 1 if is_text else doubtful.end()
                    yield Block(offset + at, data[at:end], is_irregular=True)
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
        if block.is_irregular:
            return [block.data[:-1]]
        if not self._has_marks(block.data):
            return block.data.split(b"\n")[:-1]
        return [record[:-1] for record in self._record.findall(block.data)]

    def fields(self, record: bytes) -> list[bytes]:
        """The values of a record; raises Malformed. Between tabs, a stray quote is just text."""
        record = record.rstrip(b"\r")  # `csv.writer` on Windows may write two
        if not self._has_marks(record) and not self.is_spaced:
            return record.split(self.delimiter)
        if self._rows_in(record):
            raise Malformed(AMBIGUOUS_QUOTES)
        found: list[bytes] = []
        at = 0
        while at <= len(record):
            field = self._field.match(record, at)
            assert field is not None
            quoted, spaces, bare = field.groups()
            if quoted is not None:
                found.append(self._escaped_in_quotes.sub(rb"\1\2", quoted) + spaces)
            elif self.quote and bare.startswith(self.quote) and self.delimiter != b"\t":
                option = r'"escapechar": "\\"' if b'\\"' in record else '"quoting": csv.QUOTE_NONE'
                raise Malformed(
                    f"the quote that opens field {len(found) + 1} does not close at the end of the "
                    f"field: fix the line, or pass read_options={{{option}}} and use a new output"
                )
            else:
                found.append(self._unescaped(bare) if self.escape else bare)
            at = field.end() + 1
        return found

    def spell(self, value: bytes) -> bytes:
        """Return a field with this value, which pyarrow and `fields` read alike."""
        if self.escape:
            value = self._special.sub(lambda found: self.escape + found[0], value)
        else:
            value = value.replace(self.quote, self.quote * 2)
        return self.quote + value + self.quote

    def _unescaped(self, bare: bytes) -> bytes:
        is_literal = self.quote and self.escape in self._escaped.sub(b"", bare)
        return bare if is_literal else self._escaped.sub(rb"\1", bare)

    def _has_marks(self, data: bytes, at: int = 0) -> bool:
        return any(mark and data.find(mark, at) >= 0 for mark in (self.quote, self.escape))

    def _regular_end(self, data: bytes, at: int) -> int:
        if not self._has_marks(data, at):
            return len(data)
        pattern = self._record if self._tabs else self._records
        while (found := pattern.match(data, at)) and found[0] and not self._rows_in(found[0]):
            at = found.end()
        return at

    def _rows_in(self, record: bytes) -> int:
        """Count the lines of a multi-line record that look like rows; 0 unless most do."""
        if not self._tabs or record.count(b"\t") <= self._tabs:
            return 0
        lines = [line for line in record.split(b"\n") if line.strip()]
        rows = [line for line in lines if line.count(b"\t") == self._tabs]
        if 2 * len(rows) <= len(lines):
            return 0
        is_indented = any(line.startswith(b"\t") for line in rows)  # perhaps source code
        return min(len(rows), _MANY_ROWS - 1) if is_indented else len(rows)
