"""Which columns are read, and the types of those in text files.

Text has no types, and guessing them block by block would give one column several. So a job infers
them once, from a sample of its files, and stores them. A later value that does not fit is a bad row
whose error names the remedy. It is never changed to fit: `007` does not become 7.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from raycons.errors import BadArgument, FileDamaged
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.json_values import json_field
from raycons.features.jobs.input_files.tables.text import Malformed
from raycons.util.formatting import brief

Types = dict[str, pa.Field]

_GIVEN = {b"given": b""}  # marks the types that the user has chosen
# The marks that may separate thousands in a file with semicolons, where `1.200` then fits no
# number. Jobs that began under 0.10.0 or earlier lack this key.
THOUSANDS = b"thousands"
_MISSING = ["", "NA", "N/A", "n/a", "#N/A", "NaN", "nan", "NULL", "null", "None", "\\N"]
_WHOLE = r"-?(0|[1-9]\d*)"
# Long runs of digits, and those after a plus, are ids and telephone numbers.
_REAL = (
    r"-?(0|[1-9]\d{0,14})|[-+]?(((0|[1-9]\d*)\.\d*|\.\d+)([eE][-+]?\d+)?|[1-9][eE][-+]?\d{1,3})"
    r"|[-+]?(?i:inf|infinity)"
)
# In the order of preference, each with the spellings from which it is inferred.
_SPELLINGS = {
    pa.int64(): _WHOLE,
    pa.float64(): _REAL,
    pa.bool_(): "(?i:true|false)",
    pa.date32(): r"\d{4}-\d\d-\d\d",
    **{
        pa.timestamp(unit, zone): r"\d{4}-\d\d-\d\d.*"
        for unit in ("us", "ns")
        for zone in (None, "UTC")
    },
}
INFERRED = tuple(_SPELLINGS)


def columns_to_read(file: File, names: Sequence[str], columns: Sequence[str] | None) -> list[str]:
    """Those of the file's columns that are wanted; raises FileDamaged if one is missing."""
    if columns is None:
        return list(names)
    for name in columns:
        if name not in names and name not in file.partitions:
            raise FileDamaged(f"{file} has no column {name!r}, only {brief(list(names))}")
    return [name for name in columns if name in names]


def encode_types(types: Types) -> bytes:
    """The stored form."""
    return pa.schema(types.values()).serialize().to_pybytes() if types else b""


def decode_types(stored: bytes) -> Types:
    """The types with this stored form."""
    return {each.name: each for each in pa.ipc.read_schema(pa.py_buffer(stored))} if stored else {}


def has_null(kind: pa.DataType) -> bool:
    """Whether some part of this type is unknown, because only missing values were seen."""
    inner = (kind.field(at).type for at in range(kind.num_fields))
    return pa.types.is_null(kind) or any(map(has_null, inner))


def given_types(column_types: Mapping[str, Any]) -> Types:
    """The argument `column_types`; raises BadArgument.

    >>> [str(each.type) for each in given_types({"a": str, "b": "float32"}).values()]
    ['string', 'float']
    """
    python = {str: pa.string(), int: pa.int64(), float: pa.float64(), bool: pa.bool_()}
    try:
        return {
            name: json_field(name)
            if kind is object
            else pa.field(name, python.get(kind, kind), metadata=_GIVEN)
            for name, kind in column_types.items()
        }
    except AttributeError, TypeError, ValueError:
        raise BadArgument(
            f"column_types={brief(column_types)}: expected a dict that maps column names to str, "
            'int, float, bool, object or a pyarrow type, such as {"id": str}'
        ) from None


def overridden(inferred: Types, given: Types) -> Types:
    """The user's types in place of inferred ones. They don't settle what `1.200` means."""
    types = inferred | given
    for name in inferred.keys() & given.keys():
        if (marks := (inferred[name].metadata or {}).get(THOUSANDS)) is not None:
            types[name] = given[name].with_metadata(given[name].metadata | {THOUSANDS: marks})
    return types


def convert(cells: pa.ChunkedArray, field: pa.Field, *, decimal_comma: bool) -> pa.ChunkedArray:
    """The cells of a CSV column as values of its type; raises Malformed, about the first cell."""
    kind = field.type
    if pa.types.is_string(kind) or pa.types.is_large_string(kind):
        return cells.cast(kind)
    metadata = field.metadata or {}
    if decimal_comma and THOUSANDS in metadata:
        marks = ".," if pa.types.is_integer(kind) else metadata[THOUSANDS].decode()
        if cell := marks and ambiguous_cell(cells, marks):
            raise Malformed(misfit(field, cell))
    values = _values(cells, decimal_comma=decimal_comma)
    if pa.types.is_integer(kind):  # pandas writes 7.0 in a column with missing values
        values = pc.replace_substring_regex(values, r"^(-?\d+)\.0*$", r"\1")
    converted = _cast(values, kind, is_strict=b"given" not in metadata)
    if converted is None:
        raise Malformed(misfit(field, cells[0].as_py()))
    return converted


def fitting_types(
    cells: pa.ChunkedArray, kinds: Iterable[pa.DataType], *, decimal_comma: bool
) -> list[pa.DataType] | None:
    """Those of the `INFERRED` types that all cells of a CSV column fit; None: all are missing."""
    if not (kinds := list(kinds)):
        return kinds
    values = _values(cells, decimal_comma=decimal_comma).drop_null()
    if not len(values):
        return None
    if decimal_comma and all(pc.any(pc.match_substring(cells, mark)).as_py() for mark in ",."):
        kinds = [kind for kind in kinds if kind != pa.float64()]  # beside 1,5, 1.234 may be 1234
    return [
        kind
        for kind in kinds
        if all(_cast(some, kind, is_strict=True) is not None for some in (values[:1], values))
    ]


def ambiguous_cell(cells: pa.ChunkedArray, marks: str) -> str | None:
    """The first cell in which one of these marks may separate either thousands or decimals."""
    found = cells.filter(_is_grouped(cells, marks))
    return found[0].as_py() if len(found) else None


def has_decimals(cells: pa.ChunkedArray, mark: str) -> bool:
    """Whether some cell is a number in which this mark can only precede decimals."""
    numbers = cells.filter(pc.match_substring_regex(cells, rf"^\s*[-+]?\d*[{mark}]\d+\s*$"))
    return not pc.all(_is_grouped(numbers, mark), min_count=0).as_py()


def _is_grouped(cells: pa.ChunkedArray, marks: str) -> pa.ChunkedArray:
    return pc.match_substring_regex(cells, rf"^\s*[-+]?[1-9]\d{{0,2}}[{marks}]\d{{3}}\s*$")


def odd_cell(cells: pa.ChunkedArray, *, decimal_comma: bool) -> str | None:
    """The first cell that is no number, if most are numbers."""
    values = _values(cells, decimal_comma=decimal_comma).drop_null()
    others = values.filter(pc.invert(pc.match_substring_regex(values, rf"^(\d+|{_REAL})$")))
    return others[0].as_py() if 0 < 2 * len(others) <= len(values) else None


def as_text(file: File, name: str, reason: str) -> str:
    """The note about a column that has become one of text."""
    return (
        f"{file}: column {name!r} is read as text because {reason}. If you set another type in "
        "column_types=, the rows that do not fit fail instead"
    )


def misfit(field: pa.Field, value: object) -> str:
    """The cause for a row with this value."""
    other = "object" if isinstance(value, dict | list) else "str"
    return (
        f"column {field.name!r} has the type {field.type}, and {brief(value)} does not fit: fix "
        f"the file or pass another type, such as column_types={{{field.name!r}: {other}}}"
    )


def _values(cells: pa.ChunkedArray, *, decimal_comma: bool) -> pa.ChunkedArray:
    cells = pc.utf8_trim_whitespace(cells)
    if decimal_comma:
        cells = pc.replace_substring_regex(cells, r"^([-+]?\d+),(\d+([eE][-+]?\d+)?)$", r"\1.\2")
    return pc.if_else(pc.is_in(cells, pa.array(_MISSING)), None, cells)


def _cast(values: pa.ChunkedArray, kind: pa.DataType, *, is_strict: bool) -> Any:
    if is_strict:
        is_spelled = pc.match_substring_regex(values, f"^({_SPELLINGS[kind]})$")
        if not pc.all(is_spelled, min_count=0).as_py():
            return None
    try:
        return values.cast(kind)
    except pa.ArrowInvalid, pa.ArrowNotImplementedError:
        return None
