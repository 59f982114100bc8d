"""The records of a file of JSON Lines, their types and their rows."""

import contextlib
import functools
import json
import math
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Literal

import pyarrow as pa
import pyarrow.json as arrow_json

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables import json_arrays, json_values, records
from raycons.features.jobs.input_files.tables.columns import (
    Types,
    as_text,
    columns_to_read,
    has_null,
    misfit,
)
from raycons.features.jobs.input_files.tables.text import (
    CHUNK_BYTES,
    Block,
    Malformed,
    Text,
    decoded,
    line_blocks,
)
from raycons.util.nesting import decode_json

_EXPECTED = "expected one JSON object per line"
_LONG_INTEGER = re.compile(rb"[:,\[]\s*-?\d{16}")  # which a float may not hold
_CONVERSION_ERRORS = (pa.ArrowException, RecursionError, OverflowError, TypeError, UnicodeError)
# Python writes NaN for what pandas is missing, and JSON has no such value.
_DECODER = json.JSONDecoder(parse_constant=lambda name: None if name == "NaN" else float(name))


class JsonLinesFile:
    """A `records.Syntax`."""

    first_line = 1

    def __init__(self, file: File, text: Text) -> None:
        self.file = file
        self.text = text
        self.start = text.start

    @classmethod
    def open(cls, file: File, text: Text) -> JsonLinesFile | None:
        """None if the file is blank; raises Malformed if it is something else as a whole."""
        head = text.head.lstrip()
        if head.rstrip() in (b"", b"[]") and len(text.head) < CHUNK_BYTES // 4:
            return None
        line = text.head.count(b"\n", 0, len(text.head) - len(head)) + 1
        first, *others = [each.strip() for each in head.split(b"\n", 100)]
        if first == b"[" or re.match(rb"\[\{" if text.options.is_legacy else rb"\[\s*\{", first):
            return JsonArrayFile(file, text)
        if first == b"{":
            raise Malformed(
                f"line {line}: {_EXPECTED}, but this one spans several lines: use `jq -c .`"
            )
        if not any(each.startswith(b"{") for each in (first, *others)):
            raise Malformed(f"line {line}: {_EXPECTED} but found {first[:40]!r}")
        return cls(file, text)

    def blocks(self, offset: int) -> Iterator[Block]:
        """See Syntax. From one byte earlier, so that the rest of a line begins before `offset`."""
        return self.blocks_at(max(self.start, offset - 1))

    def blocks_at(self, offset: int) -> Iterator[Block]:
        return line_blocks(self.text.chunks(offset), offset)

    def split(self, block: Block) -> list[bytes]:
        return block.data.split(b"\n")[:-1]

    def is_row(self, record: bytes) -> bool:
        return bool(record.strip())

    def parser(self, types: Types, columns: Sequence[str] | None) -> records.Parser:
        """The parser for these columns. Those without a type get it from the file's first rows."""
        if not types or not types.keys() >= set(columns or ()):
            inference = Inference()
            inference.add(self, CHUNK_BYTES)
            types = inference.types | types
        names = columns_to_read(self.file, list(types), columns)
        sampled, types = types, {name: types[name] for name in names}
        if self.text.options.is_legacy and not any(map(json_values.is_json, types.values())):
            return ArrowParser(types, takes_others=columns is None)
        return JsonParser(self, types, sampled, takes_others=columns is None)

    @functools.cached_property
    def first_types(self) -> Types:
        """The types in the file's first rows, on which all its shards agree. It reads nothing."""
        inference = Inference()
        inference.add_values(self, self.first_values)
        return inference.types

    @functools.cached_property
    def first_values(self) -> dict[str, list[Any]]:
        """The values in those rows, by key."""
        return _by_key(self._first_lines().split(b"\n"))

    def _first_lines(self) -> bytes:
        return self.text.head


class JsonArrayFile(JsonLinesFile):
    """A file with one array, whose elements are the records."""

    def __init__(self, file: File, text: Text) -> None:
        super().__init__(file, text)
        text.is_plain = False

    def blocks_at(self, offset: int) -> Iterator[Block]:
        """See Syntax. The text is not plain, so every reader begins at `start`."""
        return line_blocks(json_arrays.as_lines(self.text.chunks(offset)), offset)

    def _first_lines(self) -> bytes:
        with contextlib.suppress(Malformed):
            return next(json_arrays.as_lines([self.text.head]))
        return b""


class JsonParser:
    """A `records.Parser`. It uses pyarrow's parser only for values of known types.

    Where that one infers a type, it rounds large integers and corrupts lists that begin with null.
    Free keys cost it a column each.
    """

    def __init__(
        self, file: JsonLinesFile, types: Types, sampled: Types, *, takes_others: bool
    ) -> None:
        self._file, self._types, self._takes_others = file, types, takes_others
        self._schema = pa.schema(types.values())
        self._fixed = {name: each for name, each in types.items() if _is_fixed(each)}
        self._of_fixed = ArrowParser(self._fixed, takes_others=False)
        # pyarrow cannot report a new field of a struct while it ignores the unselected columns.
        parsed = types | sampled if _may_grow(types) else types
        self._of_all = ArrowParser(parsed, takes_others=takes_others, new_keys="error")
        self._has_floats = any("double" in str(each.type) for each in types.values())
        self._is_typed = not any(
            json_values.is_json(each) or (each.type.num_fields and has_null(each.type))
            for each in parsed.values()
        )

    def parse(self, records: Sequence[bytes]) -> pa.Table:
        if self._is_typed and not (self._has_floats and any(map(_LONG_INTEGER.search, records))):
            with contextlib.suppress(Malformed):
                table = self._of_all.parse(records).select(self._schema.names)
                if table.schema == self._schema:
                    return table
        rows = [*map(_load, records)]
        try:
            fixed = self._of_fixed.parse(records if self._fixed else [b"{}"] * len(rows))
        except Malformed:
            fixed = self._of_fixed.parse([*map(self._of_fixed.normalize, records)])
        others = [name for row in rows for name in row] if self._takes_others else []
        columns = [
            (fixed.field(name), fixed[name])
            if name in self._fixed
            else self._column(name, [row.get(name) for row in rows])
            for name in dict.fromkeys([*self._types, *others])
        ]
        schema = pa.schema(field for field, _ in columns)
        return pa.table([values for _, values in columns], schema=schema) if columns else fixed

    def normalize(self, record: bytes) -> bytes:
        _load(record)
        return record

    def _column(self, name: str, values: Sequence[Any]) -> tuple[pa.Field, pa.Array]:
        field = self._types.get(name)
        try:
            if field is None or pa.types.is_null(field.type):
                field = self._file.first_types.get(name)
            if field is None or pa.types.is_null(field.type):
                field = _field_for(name, None, values)
            if json_values.is_json(field):
                return field, json_values.encode(values)
            if pa.types.is_string(field.type):
                return field, pa.array(map(_as_string, values), pa.string())
            is_mixed = json_values.is_irregular(values, None, few_keys=math.inf)
            if not is_mixed and self._has_free_keys(field, values):
                return json_values.json_field(name), json_values.encode(values)
            if not is_mixed and (wider := _common_field(name, field, values)):
                return wider, pa.array(values, wider.type)
        except _CONVERSION_ERRORS as error:
            if field is None:
                raise Malformed(f"invalid JSON: {error}") from None
        raise Malformed(misfit(field, values[0]))

    def _has_free_keys(self, field: pa.Field, values: Sequence[Any]) -> bool:
        """Whether a struct would grow by keys that a new job would not make fields."""
        if not (field.type.num_fields and json_values.has_new_keys(values, field.type)):
            return False
        first = self._file.first_values.get(field.name, [])
        return json_values.is_irregular(values, None) or (
            json_values.is_irregular(first, None)
            and not json_values.is_irregular(first, None, few_keys=math.inf)
        )


class ArrowParser:
    """A `records.Parser`. Keys that the sample lacked, or had only with null, are not lost."""

    def __init__(
        self, types: Types, *, takes_others: bool, new_keys: Literal["infer", "error"] = "infer"
    ) -> None:
        self._types = types
        self._takes_others = takes_others
        self._known = {
            name: each
            for name, each in types.items()
            if new_keys == "error" or not has_null(each.type)
        }
        self._new_keys = new_keys if takes_others or _may_grow(types) or not types else "ignore"

    def parse(self, records: Sequence[bytes]) -> pa.Table:
        if not all(record.startswith(b"{") for record in records):
            raise Malformed(_EXPECTED)
        data = b"\n".join(records)
        try:
            schema = pa.schema(each.remove_metadata() for each in self._known.values())
            table = self._read(data, schema)
            if table.schema != schema:
                # pyarrow makes dates of some strings, and only in some blocks.
                wanted = _without_dates(pa.struct(table.schema), pa.struct(schema))
                if wanted != pa.struct(table.schema):
                    table = self._read(data, pa.schema(wanted))
            table.validate(full=True)
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            cause = self._misfit(records[0]) if len(records) == 1 else None
            raise Malformed(cause or str(error)) from None
        if table.num_rows != len(records):
            raise Malformed(_EXPECTED)
        found = dict(zip(table.column_names, table.columns, strict=True))
        columns = {
            name: found[name] if name in found else pa.nulls(table.num_rows, field.type)
            for name, field in self._types.items()
        }
        columns |= found if self._takes_others else {}
        return pa.table(columns) if columns else table.select([])  # which keeps the number of rows

    def normalize(self, record: bytes) -> bytes:
        """See Parser. A column of text takes any value, as its JSON."""
        row = _load(record)
        if not self._takes_others:
            row = {name: row[name] for name in self._types if name in row}
        for name, field in self._known.items():
            value = row.get(name)
            if pa.types.is_string(field.type) and not isinstance(value, str | None):
                row[name] = _as_string(value)
            elif pa.types.is_integer(field.type) and type(value) is float and value.is_integer():
                row[name] = int(value)
        try:
            return json.dumps(row, allow_nan=False).encode()
        except ValueError:
            raise Malformed("invalid JSON: a number is infinite") from None

    def _read(self, data: bytes, schema: pa.Schema) -> pa.Table:
        reading = arrow_json.ReadOptions(use_threads=False, block_size=len(data) + 1)
        parsing = arrow_json.ParseOptions(schema, unexpected_field_behavior=self._new_keys)
        return arrow_json.read_json(pa.BufferReader(data), reading, parsing)

    def _misfit(self, record: bytes) -> str | None:
        for name, value in _load(record).items():
            if name in self._known:
                try:
                    self._read(json.dumps({name: value}).encode(), pa.schema([self._known[name]]))
                except pa.ArrowInvalid, pa.ArrowNotImplementedError:
                    return misfit(self._known[name], value)
        return None


class Inference:
    """Finds, for each key, a type that holds all values of a sample; text if they differ."""

    def __init__(self) -> None:
        self.types: Types = {}
        self.notes: list[str] = []  # about what the user may not expect
        self._mixed: set[str] = set()

    def add(self, file: JsonLinesFile, size_bytes: int) -> None:
        """Add so many first bytes of a file to the sample."""
        for some in records.sample(file, size_bytes):
            self.add_values(file, _by_key(some))

    def add_values(self, file: JsonLinesFile, values: dict[str, list[Any]]) -> None:
        """Add these values of a file's keys to the sample."""
        for name, found in values.items():
            with contextlib.suppress(UnicodeError):  # half a surrogate in a key: a bad row
                self._widen(file, name, found)

    def _widen(self, file: JsonLinesFile, name: str, values: Sequence[Any]) -> None:
        before = self.types.get(name)
        if file.text.options.is_legacy:
            field = _common_field(name, before, values) or pa.field(name, pa.string())
        else:
            field = _field_for(name, before, values)
        self.types[name] = field
        is_text = pa.types.is_string(field.type) and not json_values.is_json(field)
        if is_text and name not in self._mixed and not _common_field(name, before, values):
            self._mixed.add(name)
            self.notes.append(as_text(file.file, name, "its values have different types"))


def _by_key(some: Sequence[bytes]) -> dict[str, list[Any]]:
    values: defaultdict[str, list[Any]] = defaultdict(list)
    for record in some:
        with contextlib.suppress(Malformed):
            for name, value in _load(record).items():
                values[name].append(value)
    return values


def _field_for(name: str, before: pa.Field | None, values: Sequence[Any]) -> pa.Field:
    """Return a field that holds these values, and those of `before`."""
    if before is not None and json_values.is_json(before):
        return before
    known = pa.null() if before is None else before.type
    if not json_values.is_irregular(values, known):
        field = _common_field(name, before, values)
        if field and "struct<>" not in str(field.type):  # which Parquet cannot store
            return field
    is_nested = pa.types.is_nested(known) or json_values.has_containers(values)
    return json_values.json_field(name) if is_nested else pa.field(name, pa.string())


def _is_fixed(field: pa.Field) -> bool:
    """Whether the user has chosen the type, or it can neither grow nor round a value."""
    is_exact = field.type in (pa.string(), pa.int64(), pa.bool_())
    return (is_exact or bool(field.metadata)) and not json_values.is_json(field)


def _as_string(value: object) -> str | None:
    return value if isinstance(value, str | None) else json.dumps(value, ensure_ascii=False)


def _common_field(name: str, before: pa.Field | None, values: Sequence[Any]) -> pa.Field | None:
    if {bool} < set(map(type, values)) - {type(None)}:  # pyarrow would count true as 1
        return None
    try:
        fields = [pa.field(name, pa.array(values).type), *([] if before is None else [before])]
        schemas = [pa.schema([field]) for field in reversed(fields)]
        return pa.unify_schemas(schemas, promote_options="permissive").field(0)
    except _CONVERSION_ERRORS:
        return None


def _decode(record: bytes) -> Any:
    return _DECODER.decode(decoded(record).removeprefix("\ufeff"))  # see `cat a b`


def _load(record: bytes) -> dict[str, Any]:
    try:
        row = decode_json(_decode, record)
    except json.JSONDecodeError as error:
        cause = error.msg.removesuffix(" at")
        raise Malformed(f"invalid JSON at character {error.pos + 1}: {cause}") from None
    except (RecursionError, ValueError) as error:
        raise Malformed(f"invalid JSON: {error}") from None
    if not isinstance(row, dict):
        raise Malformed(_EXPECTED)
    return row


def _may_grow(types: Types) -> bool:
    return any(has_null(each.type) or _has_keys(each.type) for each in types.values())


def _has_keys(kind: pa.DataType) -> bool:
    inner = (kind.field(at).type for at in range(kind.num_fields))
    return pa.types.is_struct(kind) or any(map(_has_keys, inner))


def _without_dates(kind: pa.DataType, known: pa.DataType | None) -> pa.DataType:
    """The type with strings for the timestamps that the `known` type does not have."""
    if kind == known:
        return kind
    if pa.types.is_list(kind):
        return pa.list_(_without_dates(kind.value_type, getattr(known, "value_type", None)))
    if pa.types.is_struct(kind):
        inner = {} if known is None else {each.name: each.type for each in known}
        return pa.struct((f.name, _without_dates(f.type, inner.get(f.name))) for f in kind)
    return pa.string() if pa.types.is_timestamp(kind) else kind
