"""Recognizes the columns that a function only passes on, also if it filters or sorts their rows.

numpy and pandas cannot represent every Arrow column: a null becomes NaN, a map becomes a list of
pairs, and nested times lose their zone. So such a column is not converted back. If each returned
cell equals one that the function got, the result takes the original cells instead.
"""

import io
import pickle
from collections.abc import Hashable, Mapping
from contextlib import suppress
from typing import Any, cast

import numpy as np
import pyarrow as pa

from raycons.features.jobs.map_batches.output.parquet import CALLS_KEY, KEY
from raycons.features.jobs.map_batches.output.schemas import NO_ROWS

# These describe the layout of one file. Spark, for example, would hide the columns that its entry
# does not list, and pandas would apply the index of the whole input to each shard.
_FILE_METADATA = (
    b"pandas",
    b"ARROW:schema",
    b"PARQUET:",
    b"org.apache.spark",
    b"parquet.",
    b"avro.",
    b"iceberg.",
    b"writer.",
)


def portable(metadata: Mapping[bytes, bytes] | None) -> dict[bytes, bytes]:
    """Return the entries of a schema or a field that stay true in another file."""
    return {
        key: it
        for key, it in (metadata or {}).items()
        if key not in (KEY, CALLS_KEY, *NO_ROWS) and not key.startswith(_FILE_METADATA)
    }


def original_cells(returned: Any, given: Any, column: pa.ChunkedArray) -> pa.ChunkedArray | None:
    """Return the cells of `column` that `returned` stands for; None if the function changed any.

    `given` is `column` as an array or a Series that the function has not touched.
    """
    if getattr(returned, "dtype", given.dtype) != given.dtype:
        return None
    is_numeric = type(returned) is np.ndarray and not returned.dtype.hasobject
    if is_numeric and _key(returned) == _key(given):
        return column
    try:
        wanted, present = _keys(returned), _keys(given)
    except Exception:  # noqa: BLE001  pickling the user's objects may raise anything
        return None
    # NaN may stand for itself or for a null. The position tells which, and so does pandas' index.
    rows = [*returned.index] if hasattr(returned, "iloc") else []
    if rows and [*map(dict(enumerate(present)).get, rows)] == wanted:
        rows = [*map(int, rows)]
    elif wanted == present:
        return column
    else:
        row_of = {key: at for at, key in enumerate(present)}
        row_of |= {present[at]: at for at in np.flatnonzero(column.is_null()).tolist()}
        if not all(key in row_of for key in wanted):
            return None
        rows = [row_of[key] for key in wanted]
    with suppress(pa.ArrowNotImplementedError, pa.ArrowInvalid):  # a view, or more than 2 GB
        # From a copy, because `take` returns wrong rows for a slice of nested fixed-size lists.
        return pa.chunked_array([pa.concat_arrays(column.chunks).take(pa.array(rows, pa.int64()))])
    return pa.chunked_array([it for at in rows for it in column[at : at + 1].chunks], column.type)


def _keys(cells: Any) -> list[Hashable]:
    """Return keys that are equal exactly if the cells have the same types and values."""
    return [*map(_key, cells.to_numpy() if hasattr(cells, "iloc") else cells)]


def _key(cell: Any) -> Hashable:
    if cell is None or type(cell) in (str, bytes):
        return cast(Hashable, (type(cell), cell))
    if isinstance(cell, float):  # also numpy's float64
        return cell.hex()
    if type(cell) is np.ndarray or isinstance(cell, np.generic):
        if not cell.dtype.hasobject:
            return cell.dtype, cell.shape, cell.tobytes()
    pickler = pickle.Pickler(sink := io.BytesIO(), 4)  # 5 records whether an array is writable
    pickler.fast = True  # without a memo, the bytes do not depend on which objects are shared
    pickler.dump(cell)
    return sink.getvalue()
