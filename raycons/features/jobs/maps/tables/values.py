"""The fields of an input or a result, and its plain form, which any file can hold.

A plain value is None, a bool, a number, text, bytes, a date or a time; a vector of numpy; or a list
or a dictionary of plain values, whose keys are text. Any other object becomes its `repr`.
"""

import dataclasses
import datetime
import os
from collections import deque
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

import msgspec
import numpy

from raycons.runtime.serialization.unreadable import Unreadable
from raycons.runtime.user_code.contents import is_instance
from raycons.util.formatting import brief

MAX_DEPTH = 24  # readers of Parquet refuse a much deeper schema; it also ends a cycle
MAX_BITS = 14_000  # Python refuses to print or parse a longer number
MAX_DAYS = 100_000_000  # of a duration, in 64 bits of microseconds

_SAME = frozenset({type(None), bool, float, bytes, datetime.date})
_WITHOUT_FIELDS = _SAME | {int, str, list, tuple, numpy.ndarray}

# A plain value in JSON: bytes in Base64, times as in ISO 8601, NaN and infinity as null.
as_json = msgspec.json.Encoder(enc_hook=numpy.ndarray.tolist).encode
_repr_types: ContextVar[set[str]] = ContextVar("repr_types")


class _TooDeep(Exception):
    pass


def fields_of(value: Any) -> dict[str, Any] | None:
    """The fields of a dictionary, a dataclass or the like; None for a value without any.

    >>> fields_of({1: "a"}), fields_of(os.terminal_size((80, 24))), fields_of(Decimal(1).as_tuple())
    ({'1': 'a'}, None, {'sign': 0, 'digits': (1,), 'exponent': 0})
    """
    kind = type(value)
    if kind in _WITHOUT_FIELDS:
        return None
    try:
        found = value if kind is dict else _fields(value, kind)
        if found is None or all(type(name) is str and name.isascii() for name in found):
            return found
        named = {_field_name(name): each for name, each in found.items()}
        return named if len(named) == len(found) else {_repr(k): v for k, v in found.items()}
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        return None


def _fields(value: Any, kind: Any) -> dict[Any, Any] | None:
    if isinstance(value, os.PathLike | Unreadable | type):  # a `raycons.File` is a dataclass
        return None
    if isinstance(value, Mapping) or is_instance(value, "pandas", "Series"):
        pairs = [*value.items()]
        return found if len(found := dict(pairs)) == len(pairs) else None  # no name may repeat
    if dataclasses.is_dataclass(kind):
        return {each.name: getattr(value, each.name, None) for each in dataclasses.fields(kind)}
    if isinstance(value, tuple) and hasattr(kind, "_fields"):
        return dict(zip(kind._fields, value, strict=True))
    if _is_model(value):
        return dict(value)
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if hasattr(kind, "__attrs_attrs__"):
        return {each.name: getattr(value, each.name, None) for each in kind.__attrs_attrs__}
    return None


def _is_model(value: Any) -> bool:
    return hasattr(type(value), "__pydantic_fields__") or is_instance(
        value, "pydantic", "BaseModel"
    )


def without_models(value: Any) -> Any:
    """Return the value with dictionaries in place of its pydantic models, as `model_dump` does."""
    try:
        return _without_models(value, 0)
    except _TooDeep:
        return value


def _without_models(value: Any, depth: int) -> Any:
    kind = type(value)
    if depth >= MAX_DEPTH:
        raise _TooDeep
    if kind is list or kind is tuple:
        return kind(_without_models(each, depth + 1) for each in value)
    if kind is dict:
        return {key: _without_models(each, depth + 1) for key, each in value.items()}
    if kind not in _WITHOUT_FIELDS and _is_model(value):
        return value if (fields := fields_of(value)) is None else _without_models(fields, depth)
    return value


def _field_name(name: Any) -> str:
    return as_text(plain(name)) if name is not None else "None"


def plain(value: Any) -> Any:
    """The plain form of any value.

    >>> plain({"n": numpy.int8(1), "tags": {"b", "a"}, "to": range})
    {'n': 1, 'tags': ['a', 'b'], 'to': "<class 'range'>"}
    """
    try:
        return _plain(value, 0)
    except _TooDeep:
        return _as_repr(value)


@contextmanager
def collect_reprs() -> Iterator[set[str]]:
    """Collect the names of the types that `plain` replaces with their `repr` in this block."""
    token = _repr_types.set(set())
    try:
        yield _repr_types.get()
    finally:
        _repr_types.reset(token)


def _plain(value: Any, depth: int) -> Any:
    kind = type(value)
    if kind in _SAME:
        return value
    if kind is str:
        return value if value.isascii() else encodable(value)
    if kind is int:
        return value if value.bit_length() <= MAX_BITS else f"{Decimal(value):f}"
    if depth >= MAX_DEPTH:
        raise _TooDeep
    if kind is list or kind is tuple:
        return [_plain(each, depth + 1) for each in value]
    if (fields := fields_of(value)) is not None:
        return {name: _plain(each, depth + 1) for name, each in fields.items()}
    try:
        return _converted(value, depth + 1)
    except _TooDeep:
        raise
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        return _as_repr(value)


def _converted(value: Any, depth: int) -> Any:
    """The plain form of a value without fields, which is of no built-in type."""
    match value:
        case numpy.ndarray() | numpy.generic():
            return _from_numpy(value, depth)
        case Enum():
            return _plain(value.value, depth)
        case _ if type(value).__name__ in ("NAType", "NaTType"):  # missing, for pandas
            return None
        case datetime.datetime():
            offset = value.utcoffset()
            zone = None if offset is None else datetime.timezone(offset)
            return datetime.datetime.combine(value.date(), value.time(), zone)
        case datetime.time():
            return value if type(value) is datetime.time and not value.tzinfo else value.isoformat()
        case datetime.timedelta() if abs(value.days) < MAX_DAYS:
            return datetime.timedelta(value.days, value.seconds, value.microseconds)
        case str():
            return encodable(value)
        case bytes() | bytearray() | memoryview():
            return bytes(value)
        case int():
            return _plain(int(value), depth)
        case float():
            return float(value)
        case os.PathLike() | UUID() | Decimal():
            return encodable(str(value))
        case range():  # it may stand for billions of numbers
            return repr(value)
        case _ if isinstance(value, Mapping) or is_instance(value, "pandas", "Series"):
            return _plain([*value.items()], depth)  # a name repeats
        case Set():
            with suppress(TypeError):
                value = sorted(value)
            return _plain([*value], depth)
        case Sequence() | deque():
            return _plain([*value], depth)
        case _ if is_instance(value, "pandas", "DataFrame"):
            return _plain(_rows_of_frame(value), depth)
        case _ if is_instance(value, "pyarrow", "Table", "RecordBatch"):
            return _plain(value.to_pylist(), depth)
        case _ if is_instance(value, "polars", "DataFrame"):
            return _plain(value.to_dicts(), depth)
        case _ if is_instance(value, "torch", "Tensor"):
            tensor = value.detach().cpu()
            return _from_numpy(
                (tensor.float() if "bfloat" in str(tensor.dtype) else tensor).numpy(), depth
            )
        case _ if hasattr(value, "__array__") and not isinstance(value, type):
            return _from_numpy(numpy.asarray(value), depth)
    return _as_repr(value)


def _rows_of_frame(frame: Any) -> Any:
    """The rows of a DataFrame of pandas, with its index unless that only numbers them."""
    if frame.index.name is not None or frame.index.dtype.kind not in "iu":
        frame = frame.reset_index(allow_duplicates=True)
    if frame.columns.is_unique:
        return frame.to_dict("records")
    return [[*zip(frame.columns, row, strict=True)] for row in frame.itertuples(index=False)]


def _from_numpy(value: Any, depth: int) -> Any:
    if value.ndim > 1 and not isinstance(value, numpy.matrix):
        return [_plain(row, depth) for row in value]
    kind, size = value.dtype.kind, value.dtype.itemsize
    if kind in "mM":  # in nanoseconds, `tolist` would return numbers
        return _plain(value.astype(f"{kind}8[us]").tolist(), depth)
    if value.dtype.names:
        if value.ndim:
            return [_plain(row, depth) for row in value]
        return {encodable(name): _plain(value[name], depth) for name in value.dtype.names}
    if kind == "f":  # few readers know half or extended precision
        size = 4 if size <= 4 else 8
    if type(value) is numpy.ndarray and value.ndim and kind in "biuf":
        return numpy.ascontiguousarray(value, f"={kind}{size}")
    return _plain((value.astype(f"f{size}") if kind == "f" else value).tolist(), depth)


def encodable(text: str) -> str:
    """The text with escapes for lone surrogates, as in the name of a file that is not UTF-8."""
    return text.encode(errors="backslashreplace").decode()


def _as_repr(value: Any) -> str:
    if not isinstance(value, Unreadable):  # these are counted separately
        _repr_types.get(set()).add(type(value).__name__)
    return _repr(value)


def _repr(value: Any) -> str:
    try:
        return encodable(repr(value))
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        return encodable(brief(value))


def as_text(value: Any) -> str:
    """A plain value for a column of text.

    >>> as_text("a"), as_text(["a", None]), as_text(datetime.date(2026, 1, 31)), as_text(1e999)
    ('a', '["a",null]', '2026-01-31', 'inf')
    """
    if type(value) in (str, float):
        return str(value)
    encoded = as_json(value).decode()
    return encoded[1:-1] if encoded[0] == '"' else encoded  # bytes and times need no escapes
