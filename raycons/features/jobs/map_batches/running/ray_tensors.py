"""Reads the columns in which Ray Data has written tensors, without importing it.

Arrow knows their types only in a process that has imported Ray Data. Elsewhere they are flat lists,
whose fields have the type's name and the shape as metadata.
"""

import json
import math
import pickletools
from typing import Any

import numpy as np
import pyarrow as pa

_FIXED = ("ray.data.arrow_tensor", "ray.data.arrow_tensor_v2")
_RAGGED = "ray.data.arrow_variable_shaped_tensor"


def with_arrow_tensors(table: pa.Table) -> pa.Table:
    """The table with Arrow's own types for Ray Data's tensors of one shape."""
    for at, field in enumerate(table.schema):
        if _extension(field) in _FIXED:
            shape = _shape(field)
            storage = _storage(table.column(at))
            rows = storage.cast(pa.list_(storage.type.value_type, math.prod(shape)))
            if len(shape) > 1:
                kind = pa.fixed_shape_tensor(rows.type.value_type, shape)
                rows = pa.ExtensionArray.from_storage(kind, rows)
            table = table.set_column(at, field.name, rows)
    return table


def ragged_tensors(table: pa.Table, name: str) -> np.ndarray[Any, Any] | None:
    """An array for each row of a column of tensors with several shapes; None: it is another."""
    if _extension(table.field(name)) != _RAGGED:
        return None
    found = np.empty(len(table), object)
    for at, row in enumerate(_storage(table[name])):
        if row.is_valid:
            values = row["data"].values.to_numpy(zero_copy_only=False, writable=True)
            found[at] = values.reshape(row["shape"].as_py())
    return found


def _extension(field: pa.Field) -> str:
    named = (field.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace")
    return str(getattr(field.type, "extension_name", named))


def _shape(field: pa.Field) -> list[int]:
    if hasattr(field.type, "shape"):
        return [*field.type.shape]
    stored = field.metadata[b"ARROW:extension:metadata"]
    if stored.startswith(b"["):
        return [*json.loads(stored)]
    # Earlier versions of Ray have pickled the tuple. Its numbers can be read without running it.
    codes = pickletools.genops(stored)
    return [int(str(value)) for code, value, _ in codes if code.name.startswith("BININT")]


def _storage(column: pa.ChunkedArray) -> pa.Array:
    return pa.concat_arrays([getattr(each, "storage", each) for each in column.chunks])
