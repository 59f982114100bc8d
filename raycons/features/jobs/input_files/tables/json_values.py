"""Columns of JSON values that no Arrow type holds as they were written.

Such a column is JSON text in a marked field. numpy and pandas batches have the decoded values.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa

_MARK = b"raycons.json"
_FEW_KEYS = 8  # so many are optional fields, however rare each is
_MAX_TYPE_DEPTH = 124  # Arrow cannot read a stored type that is deeper


def json_field(name: str) -> pa.Field:
    """Return the field of such a column."""
    return pa.field(name, pa.string(), metadata={_MARK: b"true"})


def is_json(field: pa.Field) -> bool:
    """Whether this is the field of such a column."""
    return _MARK in (field.metadata or ())


def encode(values: Iterable[Any]) -> pa.Array:
    """Return the column for these values."""
    texts = [None if it is None else json.dumps(it, ensure_ascii=False) for it in values]
    return pa.array(texts, pa.string())


def decode(column: pa.ChunkedArray) -> np.ndarray[Any, Any]:
    """Return the values of a column."""
    return np.fromiter((it and json.loads(it) for it in column.to_pylist()), object, len(column))


def encode_result(values: Any, given: pa.ChunkedArray) -> pa.Array | None:
    """Encode what a function returns under the column's name; None if that is something else."""
    if isinstance(values, list | tuple) or getattr(values, "ndim", 0) == 1:
        with suppress(TypeError, ValueError):
            column = encode(values)
            if has_containers(values) or {*column.to_pylist()} <= {None, *given.to_pylist()}:
                return column
    return None


def concat(pieces: Sequence[pa.Table]) -> pa.Table:
    """Join pieces of one file. A column that is JSON in one of them becomes JSON in all."""
    names = {field.name for each in pieces for field in each.schema if is_json(field)}
    tables = []
    for table in pieces:
        for at, field in enumerate(table.schema if names else ()):
            if field.name in names and not is_json(field):
                table = table.set_column(at, json_field(field.name), encode(table[at].to_pylist()))
        tables.append(table)
    return pa.concat_tables(tables, promote_options="permissive")


def has_new_keys(values: Sequence[Any], known: pa.DataType) -> bool:
    """Whether, at any depth, an object has a key that the `known` type lacks."""
    if items := [item for each in values if isinstance(each, list) for item in each]:
        return has_new_keys(items, getattr(known, "value_type", pa.null()))
    objects = [each for each in values if isinstance(each, dict)]
    inner = {it.name: it.type for it in known} if pa.types.is_struct(known) else {}
    return any(each.keys() - inner.keys() for each in objects) or any(
        has_new_keys([each.get(key) for each in objects], kind) for key, kind in inner.items()
    )


def has_containers(values: Iterable[Any]) -> bool:
    """Whether one of the values is an object or an array."""
    return any(isinstance(each, dict | list) for each in values)


def is_irregular(
    values: Sequence[Any], known: pa.DataType | None, few_keys: float = _FEW_KEYS, depth: int = 0
) -> bool:
    """Whether, at any depth, values have different types or objects have free keys.

    Keys are free if the average object lacks most of them, including those of the `known` type.
    Values that are too deep for an Arrow type also count.
    """
    if depth > _MAX_TYPE_DEPTH:
        return True
    kinds = {*map(type, values)} - {type(None)}
    if kinds == {list}:
        items = [item for each in values if each for item in each]
        return is_irregular(items, getattr(known, "value_type", None), few_keys, depth + 1)
    if kinds != {dict}:
        return len(kinds) > 1 and kinds != {int, float}
    objects, by_key = [*filter(None, values)], defaultdict(list)
    for each in objects:
        for key, value in each.items():
            by_key[key].append(value)
    inner = {it.name: it.type for it in known} if isinstance(known, pa.StructType) else {}
    keys = len({*by_key, *inner})
    if keys > few_keys and keys * len(objects) > 2 * sum(map(len, objects)):
        return True
    return any(
        is_irregular(found, inner.get(key), few_keys, depth + 1) for key, found in by_key.items()
    )
