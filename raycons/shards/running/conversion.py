"""Gives a function its rows in the `batch_format`, and takes what it returns, as Ray Data does."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Any, Literal

import numpy as np
import pyarrow as pa

from raycons.errors import GiveUp
from raycons.formatting import brief
from raycons.shards.running.ray_tensors import ragged_tensors

BatchFormat = Literal["numpy", "pandas", "pyarrow"]

EXACT_IN_FLOAT = 2**53


def to_batch(table: pa.Table, batch_format: BatchFormat, *, is_writable: bool = False) -> Any:
    """The rows for one call. What shares the table's memory is read-only, or `is_writable` copies.

    >>> vectors = pa.array([[1, 2], [3, 4]], pa.list_(pa.int8(), 2))
    >>> to_batch(pa.table({"vector": vectors}), "numpy")["vector"].shape
    (2, 2)
    """
    if batch_format == "pyarrow":
        return table
    if batch_format == "pandas":
        return _to_pandas(table, is_writable=is_writable)
    return {name: _to_numpy(table, name, is_writable=is_writable) for name in table.column_names}


def from_batch(returned: Any, given: pa.Table) -> pa.Table:
    """What a call with the rows `given` has returned or yielded; raises GiveUp for a wrong kind."""
    pandas: Any = sys.modules.get("pandas")
    if isinstance(returned, pa.RecordBatch):
        returned = pa.Table.from_batches([returned])
    if isinstance(returned, pa.Table):
        columns = [*zip(returned.column_names, returned.columns, strict=True)]
    elif isinstance(returned, Mapping) or (pandas and isinstance(returned, pandas.DataFrame)):
        columns = [(str(name), _column(str(name), each, given)) for name, each in returned.items()]
    else:
        raise GiveUp(
            "the function of map_batches must return or yield a dict of columns, a DataFrame "
            f'or an Arrow table, such as {{"result": values}}; it returned {brief(returned)}'
        )
    lengths = {name: len(values) for name, values in columns}
    if len(lengths) < len(columns):
        raise GiveUp(f"the result has two columns of one name: {[name for name, _ in columns]}")
    if len({*lengths.values()}) > 1:
        raise GiveUp(f"the columns of the result must have one length; they have {lengths}")
    if not any(lengths.values()):  # numpy and pandas call such columns floats
        return pa.table({name: pa.nulls(0) for name in lengths})
    return pa.table(dict(columns))


# --- for the function -----------------------------------------------------------------------------


def _to_numpy(table: pa.Table, name: str, *, is_writable: bool) -> np.ndarray[Any, Any]:
    if (ragged := ragged_tensors(table, name)) is not None:
        return ragged
    column = table[name]
    array = column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
    if pa.types.is_dictionary(array.type):
        array = array.dictionary_decode()
    if _would_be_rounded(array):
        ids = np.fromiter(array.fill_null(0).to_numpy(), object, len(array))
        ids[array.is_null().to_numpy(zero_copy_only=False)] = None
        return ids
    found = _as_tensor(array)
    if found is None:
        found = array.to_numpy(zero_copy_only=False)
    if _has_gaps_in_ids(array):
        found = _with_integers(found, array.to_pylist())
    if not is_writable:
        return found
    if found.dtype == object:
        for at, cell in enumerate(found):
            found[at] = cell.copy() if isinstance(cell, np.ndarray) else cell
    return found if found.flags.writeable else found.copy()


def _as_tensor(array: pa.Array) -> np.ndarray[Any, Any] | None:
    """The array with a dimension for each of a column's fixed lengths; None: it has none."""
    if array.null_count:
        return None
    if isinstance(array, pa.FixedShapeTensorArray) and array.type.value_type == pa.bool_():
        flags = array.storage.flatten().to_numpy(zero_copy_only=False)  # Arrow packs them in bits
        return np.reshape(flags, (len(array), *array.type.shape))
    if isinstance(array, pa.FixedShapeTensorArray):
        tensor: np.ndarray[Any, Any] = array.to_numpy_ndarray()
        tensor.flags.writeable = False  # it shares the memory that the halves of a batch get
        return tensor
    shape, values = [len(array)], array
    while pa.types.is_fixed_size_list(values.type) and not values.null_count:
        shape.append(values.type.list_size)
        values = values.flatten()
    if len(shape) == 1 or pa.types.is_nested(values.type) or _has_gaps_in_ids(array):
        return None
    return np.reshape(values.to_numpy(zero_copy_only=False), shape)


def _would_be_rounded(array: pa.Array | pa.ChunkedArray) -> bool:
    """Whether it has integers that become floats for a missing value, and are too large for it."""
    if not (pa.types.is_integer(array.type) and 0 < array.null_count < len(array)):
        return False
    numbers = array.drop_null().to_numpy()
    return max(-int(numbers.min()), int(numbers.max())) > EXACT_IN_FLOAT


def _has_gaps_in_ids(array: pa.Array) -> bool:
    """Whether a struct, a list or a map in it has integers with missing values."""
    if pa.types.is_struct(array.type):
        inner = array.flatten()
    elif isinstance(array, pa.ListArray | pa.LargeListArray):
        inner = [array.values]
    else:  # the values of a missing vector are no gaps
        inner = [array.flatten()] if pa.types.is_fixed_size_list(array.type) else []
    return any(
        (pa.types.is_integer(each.type) and each.null_count) or _has_gaps_in_ids(each)
        for each in inner
    )


def _with_integers(cell: Any, exact: Any) -> Any:
    """Arrow has made floats of such integers, and these do not hold large ids."""
    if isinstance(exact, dict):
        return {key: _with_integers(cell[key], value) for key, value in exact.items()}
    if isinstance(cell, list | tuple):  # a map, and its pairs
        return type(cell)(map(_with_integers, cell, exact))
    if isinstance(cell, np.ndarray) and isinstance(exact, list):
        if cell.dtype == object:
            return np.fromiter(map(_with_integers, cell, exact), object, len(exact))
        if cell.dtype == np.float64 and float not in map(type, exact):
            return np.array(exact, object)
    return exact if type(exact) is int else cell


def _to_pandas(table: pa.Table, *, is_writable: bool) -> Any:
    frame = table.to_pandas(ignore_metadata=True, use_threads=False)
    for name, kind in zip(table.column_names, table.schema.types, strict=True):
        if (
            isinstance(kind, pa.FixedShapeTensorType)
            or (is_writable and pa.types.is_nested(kind))
            or any(map(_has_gaps_in_ids, table[name].chunks))
        ):
            frame[name] = [*_to_numpy(table, name, is_writable=is_writable)]
        elif (ragged := ragged_tensors(table, name)) is not None:
            frame[name] = ragged
        elif _would_be_rounded(table[name]):
            frame[name] = _to_numpy(table, name, is_writable=is_writable)
    return frame


# --- from the function ----------------------------------------------------------------------------


def _column(name: str, values: Any, given: pa.Table) -> pa.Array | pa.ChunkedArray:
    if name in given.column_names and pa.types.is_map(kind := given[name].type):
        with suppress(pa.ArrowException, TypeError):  # no type is inferred from lists of pairs
            return pa.array(values, kind)
    return _as_given(name, _to_arrow(name, values), given)


def _to_arrow(name: object, values: Any) -> pa.Array | pa.ChunkedArray:
    if isinstance(values, pa.Array | pa.ChunkedArray):
        return values
    is_series = hasattr(values, "iloc") and values.ndim == 1
    if not is_series and hasattr(values, "__array__"):
        values = _as_numpy(values)
    if not (is_series or isinstance(values, list | tuple) or getattr(values, "ndim", 0)):
        raise GiveUp(
            f"the column {name!r} of the result must be a list or an array, with a value for each "
            f"row; it is {brief(values)}"
        )
    try:
        if isinstance(values, np.ndarray) and values.dtype != object:
            return _from_numpy(values)
        if is_series and values.dtype != object:
            array = pa.array(values)
            # The intervals of `pandas.cut`: Arrow cannot read the schema of such a dictionary.
            is_odd = isinstance(getattr(array.type, "value_type", None), pa.ExtensionType)
            return array.dictionary_decode() if is_odd and hasattr(array, "indices") else array
        if any(getattr(cell, "ndim", 0) or hasattr(cell, "detach") for cell in values):
            values = [*map(_nested, values)]
        return _from_objects(values, has_gaps=is_series or isinstance(values, np.ndarray))
    except (pa.ArrowException, OverflowError) as error:
        raise GiveUp(f"the column {name!r} of the result cannot be stored: {error}") from None


def _from_objects(values: Any, *, has_gaps: bool) -> pa.Array | pa.ChunkedArray:
    """With `has_gaps`, or among values that are no numbers, NaN is a missing value of pandas."""
    with suppress(pa.ArrowException):
        if not _has_empty_struct((array := pa.array(values, from_pandas=has_gaps)).type):
            return array
    return pa.array([*map(_storable, values)], from_pandas=True)


def _has_empty_struct(kind: pa.DataType) -> bool:
    inner = (kind.field(at).type for at in range(kind.num_fields))
    return kind == pa.struct([]) or any(map(_has_empty_struct, inner))


def _storable(cell: Any) -> Any:
    """With lists for tensors, text for paths, and None for {}, which Parquet lacks."""
    if isinstance(cell, PurePath):
        return str(cell)
    if isinstance(cell, dict):
        return {key: _storable(value) for key, value in cell.items()} or None
    if isinstance(cell, list | tuple) or (isinstance(cell, np.ndarray) and cell.dtype.hasobject):
        return [*map(_storable, cell)]
    return _nested(cell)


def _as_numpy(values: Any) -> np.ndarray[Any, Any]:
    if hasattr(values, "detach"):  # a tensor of PyTorch, perhaps on a GPU
        values = values.detach().cpu()
    return np.asanyarray(values)


def _from_numpy(values: np.ndarray[Any, Any]) -> pa.Array:
    # Arrow would share the memory, and a function may fill one buffer again in each call.
    values = _copied(values)
    if values.dtype.kind in "SU":  # Arrow would end each value at its first zero byte
        values = values.astype(object)
    if values.ndim == 1:
        return pa.array(values)
    if not values.size:
        return pa.array(values.tolist())
    rows = pa.FixedSizeListArray.from_arrays(pa.array(values.ravel()), values[0].size)
    if values.ndim == 2:  # which every reader of Parquet understands
        return rows
    kind = pa.fixed_shape_tensor(rows.type.value_type, values.shape[1:])
    return pa.ExtensionArray.from_storage(kind, rows)


def _copied(values: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
    """A copy in C's order."""
    if type(values) is not np.ndarray or values.dtype.kind not in "fiu" or values.ndim < 2:
        return values.copy(order="C")
    # Results wait for their file. In numpy's heap, they would leave each call only new pages.
    copy = np.frombuffer(pa.allocate_buffer(values.nbytes), values.dtype).reshape(values.shape)
    copy[...] = values
    return copy


def _nested(cell: Any) -> Any:
    """An array of any shape as lists of vectors, since the next row may have another shape."""
    if not hasattr(cell, "__array__"):
        return cell
    cell = _as_numpy(cell)
    if cell.shape == (0,) and cell.dtype == np.float64:  # numpy's type for what has none
        return []
    if cell.dtype == "datetime64[D]":  # which Arrow does not take inside a list
        return cell.tolist()
    return cell[()] if cell.ndim < 2 else [*map(_nested, cell)]


def _as_given(name: str, column: Any, given: pa.Table) -> Any:
    """Undo what numpy and pandas have done to a column that the function has passed on."""
    if pa.types.is_floating(column.type) and column.null_count == len(column):
        return pa.nulls(len(column))  # pandas has no type for it
    if name not in given.column_names or (before := given[name]).type == column.type:
        return column
    with suppress(pa.ArrowException):
        if pa.types.is_integer(before.type) and before.null_count and column.type == pa.float64():
            floats = column.to_numpy(zero_copy_only=False)
            if _would_be_rounded(before):  # the function got integers, and has made these floats
                return column
            return pa.array(floats, from_pandas=True).cast(before.type)
        if pa.types.is_timestamp(before.type) and column.type == pa.timestamp(before.type.unit):
            if np.isin(column.drop_null().to_numpy(), before.drop_null().to_numpy()).all():
                return column.cast(before.type)
    return column
