"""The records of a CSV file, their types and their rows."""

import codecs
import functools
import logging
from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.csv as arrow_csv

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables import records
from raycons.features.jobs.input_files.tables.columns import (
    INFERRED,
    THOUSANDS,
    Types,
    ambiguous_cell,
    as_text,
    columns_to_read,
    convert,
    fitting_types,
    has_decimals,
    odd_cell,
)
from raycons.features.jobs.input_files.tables.headers import Header, find_header
from raycons.features.jobs.input_files.tables.shards import Rows
from raycons.features.jobs.input_files.tables.text import (
    CHUNK_BYTES,
    Block,
    Malformed,
    Text,
    decoded,
    line_blocks,
)
from raycons.util.formatting import brief

logger = logging.getLogger(__name__)

_SKIPPED = (
    "skipping lines that repeat the header or contain only delimiters. To read them as rows, set "
    '"header" in read_options= and use a new output'
)
_JOINED = (
    "reading several lines between quotes as one row. If each line is a row, pass "
    'read_options={"quoting": csv.QUOTE_NONE} and use a new output. csv.QUOTE_MINIMAL turns off '
    "this warning"
)


class CsvFile:
    """A `records.Syntax`."""

    def __init__(self, file: File, text: Text, header: Header) -> None:
        self.file = file
        self.text = text
        self.header = header
        self.names = [name for name in header.names if name is not None]
        self.start = header.end
        self.first_line = header.line + header.record.count(b"\n") + 1
        self.has_decimal_comma = header.dialect.delimiter == b";"
        self._blank = b" \t\r".replace(header.dialect.delimiter, b"")
        self._empty = self._blank + header.dialect.delimiter
        # Files that were joined with `cat` repeat it. With one column, it may be a value.
        self._repeated = (header.record, codecs.BOM_UTF8 + header.record) if self.names[1:] else ()
        if text.options.header != "infer":  # as in pandas, only blank lines are skipped
            self._empty, self._repeated = self._blank, ()
        # With more columns, the tabs show whether the lines between two quotes are rows.
        is_list = header.dialect.delimiter == b"\t" and len(header.names) == 1
        self._doubts_quotes = is_list and not text.options.trusts_quotes

    @classmethod
    def open(cls, file: File, text: Text) -> CsvFile | None:
        """None if the file is blank; raises Malformed."""
        usual = b"\t" if "tsv" in file.name.lower().split(".")[1:] else b","
        header = find_header(text.head, text.start, usual, text.options)
        return None if header is None else cls(file, text, header)

    def blocks(self, offset: int) -> Iterator[Block]:
        """See Syntax.

        Only the text before a line feed shows whether it is inside quotes. So this scans from the
        header, or from the nearest record in the `line_index`.
        """
        return (block for _, block in records.scan(self, offset))

    def blocks_at(self, offset: int) -> Iterator[Block]:
        return self.header.dialect.blocks(line_blocks(self.text.chunks(offset), offset))

    def split(self, block: Block) -> list[bytes]:
        return self.header.dialect.records(block)

    def is_row(self, record: bytes) -> bool:
        """See Syntax. A spreadsheet saves an empty row as its delimiters.

        Every record passes through here, so this is where a guess that may cost a row is logged.
        """
        if not record.lstrip(self._empty) or record in self._repeated:
            if record.lstrip(self._blank):
                _warn_once(self.file, _SKIPPED)
            return False
        if self._doubts_quotes and b"\n" in record:
            _warn_once(self.file, _JOINED)
        return True

    def parser(self, types: Types, columns: Sequence[str] | None) -> CsvParser:
        """The parser for these columns. Those without a type get it from the file's first rows."""
        names = columns_to_read(self.file, self.names, columns)
        if not types.keys() >= set(names):
            inference = Inference()
            inference.add(self, CHUNK_BYTES)
            if self.header.may_be_row:
                _warn_once(self.file, _assumed(self.header))
            types = inference.types | types
        return CsvParser(self, {name: types[name] for name in names})


@functools.lru_cache(maxsize=1024)
def _warn_once(file: File, message: str) -> None:
    logger.warning("%s: %s", file, message)


def _assumed(header: Header) -> str:
    line = header.record.decode(errors="replace").strip()
    return (
        f"assuming that {brief(line)} is the header. If it is a row, pass "
        'read_options={"names": [...]} and use a new output. For a title, pass {"header": 1}. '
        '{"header": 0} turns off this warning'
    )


class CsvParser:
    """A `records.Parser`."""

    def __init__(self, file: CsvFile, types: Types) -> None:
        self._file = file
        self._types = types
        self._header = header = file.header
        self._places = {name: str(at) for at, name in enumerate(header.names) if name is not None}
        self._all = [str(at) for at in range(len(header.names))]
        self._unnamed = [str(at) for at, name in enumerate(header.names) if name is None]
        self._width = max(map(int, self._places.values())) + 1
        read = [*(self._places[name] for name in types), *self._unnamed] or self._all[:1]
        self._converting = arrow_csv.ConvertOptions(
            column_types=dict.fromkeys(read, pa.string()), include_columns=read
        )
        self._parsing = arrow_csv.ParseOptions(
            delimiter=header.dialect.delimiter.decode(),
            quote_char=header.dialect.quote.decode() or False,
            escape_char=header.dialect.escape.decode() or False,
            newlines_in_values=True,
            ignore_empty_lines=False,
        )

    def parse(self, records: Sequence[bytes]) -> pa.Table:
        cells = self._cells(records)
        table = cells.select([])  # which has the number of rows even without a column
        for name, field in self._types.items():
            column = cells[self._places[name]]
            values = convert(column, field, decimal_comma=self._file.has_decimal_comma)
            table = table.append_column(name, values)
        return table

    def normalize(self, record: bytes) -> bytes:
        header = self._header
        fields = header.dialect.fields(record)
        if len(fields) < self._width or b"".join(fields[len(header.names) :]).strip():
            source = f", as in the header on line {header.line}," if header.record else ""
            raise Malformed(
                f"expected {self._width} field{'s' * (self._width > 1)}{source} but found "
                f'{len(fields)}: fix the line, or set "sep", "header" or "quoting" in read_options='
            )
        fields += [b""] * len(header.names)
        quoted = []
        for number, (name, field) in enumerate(zip(header.names, fields, strict=False), 1):
            if name is None and field.strip():
                raise Malformed(f"field {number} has a value but no name on line {header.line}")
            if name in self._types:
                decoded(field)
            quoted.append(header.dialect.spell(field if name in self._types else b""))
        return header.dialect.delimiter.join(quoted)

    def _cells(self, records: Sequence[bytes]) -> pa.Table:
        dialect = self._header.dialect
        if dialect.is_spaced:  # which pyarrow does not know
            records = [self.normalize(record) for record in records]
        elif dialect.escape:  # which pyarrow would also drop from C:\data
            records = [self.normalize(it) if dialect.escape in it else it for it in records]
        data = b"\n".join([*records, b""])
        reading = arrow_csv.ReadOptions(
            use_threads=False, block_size=len(data) + 1, column_names=self._all
        )
        try:
            cells = arrow_csv.read_csv(pa.py_buffer(data), reading, self._parsing, self._converting)
        except pa.ArrowInvalid as error:
            raise Malformed(str(error)) from None
        has_strays = any(cells[at].unique().to_pylist() != [""] for at in self._unnamed)
        if has_strays or cells.num_rows != len(records):
            raise Malformed("the fields do not match the header")
        return cells


class Inference:
    """Finds, for each column, the narrowest type that holds all values of a sample."""

    def __init__(self) -> None:
        self._notes: list[str] = []
        self._assumed: dict[frozenset[str], str] = {}  # by names; "": some file confirms them
        self._fitting: dict[str, list[pa.DataType] | None] = {}  # None: no value was seen
        self._decimals: set[tuple[str, str]] = set()  # columns, with marks that precede decimals

    @property
    def notes(self) -> list[str]:
        """The warnings about what the user may not expect."""
        return [*filter(None, self._assumed.values()), *self._notes]

    @property
    def types(self) -> Types:
        types = {}
        for name, kinds in self._fitting.items():
            marks = "".join(mark for mark in ".," if (name, mark) not in self._decimals)
            kind = kinds[0] if kinds else pa.string()
            types[name] = pa.field(name, kind, metadata={THOUSANDS: marks})
        return types

    def add(self, file: CsvFile, size_bytes: int) -> None:
        """Add so many first bytes of a file to the sample."""
        if file.header.may_be_row:
            self._assumed.setdefault(frozenset(file.names), f"{file.file}: {_assumed(file.header)}")
        else:
            self._assumed[frozenset(file.names)] = ""
        if title := file.header.title:
            self._notes.append(
                f"{file.file}: skipping {brief(title)}, which is above the header"
                '. If it is the header, pass read_options={"header": 0}'
            )
        self._fitting = dict.fromkeys(file.names) | self._fitting
        parser = CsvParser(file, {name: pa.field(name, pa.string()) for name in file.names})
        chunks: dict[str, list[pa.Array]] = {name: [] for name in file.names}
        for some in records.sample(file, size_bytes):
            tables = [each.table for each in records.parse(parser, some) if isinstance(each, Rows)]
            for name in file.names if tables else ():
                cells = pa.chunked_array([each for table in tables for each in table[name].chunks])
                self._narrow(file, name, cells)
                chunks[name] += cells.chunks
        self._check_marks(file, {k: pa.chunked_array(v, pa.string()) for k, v in chunks.items()})

    def _check_marks(self, file: CsvFile, columns: dict[str, pa.ChunkedArray]) -> None:
        """Make text of the columns in which `1.200` or `1,200` may mean 1200."""

        @functools.cache
        def in_file(mark: str) -> bool:
            return any(has_decimals(cells, mark) for cells in columns.values())

        for name, cells in columns.items():
            is_real = (self._fitting[name] or [])[:1] == [pa.float64()]
            dotted = ambiguous_cell(cells, ".") if is_real else None
            if file.has_decimal_comma:
                cell = dotted if dotted and (in_file(",") or not has_decimals(cells, ".")) else None
                if in_file(".") and not in_file(","):
                    cell = cell or (ambiguous_cell(cells, ",") if is_real else None)
                else:
                    self._decimals.add((name, ","))
                if not in_file(",") and (dotted or has_decimals(cells, ".")):
                    self._decimals.add((name, "."))
            else:
                cell = dotted if dotted and not has_decimals(cells, ".") and in_file(",") else None
            if cell:
                self._fitting[name] = []
                reason = f"{brief(cell)} may have either decimals or a thousands separator"
                self._notes.append(as_text(file.file, name, reason))

    def _narrow(self, file: CsvFile, name: str, cells: pa.ChunkedArray) -> None:
        before, comma = self._fitting[name], file.has_decimal_comma
        now = fitting_types(cells, INFERRED if before is None else before, decimal_comma=comma)
        self._fitting[name] = before if now is None else now
        if now == [] != before and (odd := odd_cell(cells, decimal_comma=comma)):
            self._notes.append(as_text(file.file, name, f"{brief(odd)} is not a number"))
