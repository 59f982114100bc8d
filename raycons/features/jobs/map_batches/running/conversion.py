"""Gives a function its rows in the `batch_format`, and takes what it returns, as Ray Data does."""

import sys
from collections.abc import Mapping
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from typing import Any, Literal

import numpy as np
import pyarrow as pa

from raycons.errors import GiveUp
from raycons.features.jobs.input_files.tables import json_values
from raycons.features.jobs.map_batches.output.nested_types import children, map_children, walk
from raycons.features.jobs.map_batches.output.schemas import (
    NO_ROWS,
    inferred_field,
    readable,
    without_stale_features,
)
from raycons.features.jobs.map_batches.running.passthrough import original_cells, portable
from raycons.features.jobs.map_batches.running.ray_tensors import ragged_tensors
from raycons.features.jobs.maps.tables.shapes import EXACT_IN_FLOAT
from raycons.features.jobs.maps.tables.values import fields_of
from raycons.util.formatting import brief

BatchFormat = Literal["numpy", "pandas", "pyarrow"]

_PROBED_CELLS = 8


def to_batch(table: pa.Table, batch_format: BatchFormat, *, is_writable: bool = False) -> Any:
    """The rows for one call. What shares the table's memory is read-only, or `is_writable` copies.

    >>> vectors = pa.array([[1, 2], [3, 4]], pa.list_(pa.int8(), 2))
    >>> to_batch(pa.table({"vector": vectors}), "numpy")["vector"].shape
    (2, 2)
    """
    if batch_format == "pyarrow":
        return table
    for at, field in enumerate(table.schema):
        if field.type.num_fields and (kind := _convertible(field.type)) != field.type:
            table = table.set_column(at, field.with_type(kind), table.column(at).cast(kind))
    if batch_format == "pandas":
        return _to_pandas(table, is_writable=is_writable)
    return {name: _to_numpy(table, name, is_writable=is_writable) for name in table.column_names}


def from_batch(returned: Any, given: pa.Table, *, keeps_columns: bool = True) -> pa.Table:
    """What a call with the rows `given` has returned or yielded; raises GiveUp for a wrong kind.

    For `keeps_columns`, see `ReadPlan`.
    """
    pandas: Any = sys.modules.get("pandas")
    if isinstance(returned, pa.RecordBatch):
        returned = pa.Table.from_batches([returned])
    if isinstance(returned, pa.Table):
        columns = [*zip(returned.schema, returned.columns, strict=True)]
        metadata = returned.schema.metadata
    elif isinstance(returned, Mapping) or (pandas and isinstance(returned, pandas.DataFrame)):
        items = [*returned.items(), *(_named_index(returned) if keeps_columns else ())]
        columns = [_column(str(name), each, given, keeps_columns) for name, each in items]
        is_new = {*given.column_names}.isdisjoint(field.name for field, _ in columns)
        metadata = None if is_new else given.schema.metadata
    else:
        raise GiveUp(
            "the function of map_batches must return or yield a dict of columns, a DataFrame "
            f'or an Arrow table, such as {{"result": values}}; it returned {brief(returned)}'
        )
    lengths = {field.name: len(values) for field, values in columns}
    if len(lengths) < len(columns):
        raise GiveUp(
            f"the result has two columns with the same name: {[it.name for it, _ in columns]}"
        )
    if len({*lengths.values()}) > 1:
        raise GiveUp(f"the columns of the result must have the same length; they have {lengths}")
    if not any(lengths.values()):  # numpy and pandas call such columns floats
        return pa.table({name: pa.nulls(0) for name in lengths}, metadata=NO_ROWS)
    if keeps_columns:
        schema = pa.schema([_field(*each) for each in columns], portable(metadata) or None)
        schema = without_stale_features(schema, given.schema)
    else:
        schema = pa.schema([inferred_field(field.name, values) for field, values in columns])
    return readable(pa.table([values for _, values in columns], schema=schema))


# --- for the function -----------------------------------------------------------------------------


def _convertible(kind: pa.DataType) -> pa.DataType:
    """Arrow does not convert bytes of a fixed size inside a list."""
    if pa.types.is_fixed_size_binary(kind):
        return pa.binary()
    return map_children(kind, lambda _, each: _convertible(each))


def _to_numpy(table: pa.Table, name: str, *, is_writable: bool) -> np.ndarray[Any, Any]:
    if (ragged := ragged_tensors(table, name)) is not None:
        return ragged
    column = table[name]
    if json_values.is_json(table.field(name)):
        return json_values.decode(column)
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
        return type(cell)(map(_with_integers, cell, exact, strict=False))
    if isinstance(cell, np.ndarray) and isinstance(exact, list):
        if cell.dtype == object:
            return np.fromiter(map(_with_integers, cell, exact, strict=False), object, len(exact))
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
        elif json_values.is_json(table.field(name)):
            frame[name] = sys.modules["pandas"].Series(
                json_values.decode(table[name]), dtype=object
            )
        elif _would_be_rounded(table[name]):
            frame[name] = _to_numpy(table, name, is_writable=is_writable)
    return frame


# --- from the function ----------------------------------------------------------------------------


def _named_index(returned: Any) -> list[tuple[Any, Any]]:
    """Return the levels of a DataFrame's index that have a name which no column has."""
    names = () if isinstance(returned, Mapping) else returned.index.names
    return [
        (name, returned.index.get_level_values(at).to_series().reset_index(drop=True))
        for at, name in enumerate(names)
        if name is not None and name not in returned.columns
    ]


def _field(field: pa.Field, column: Any) -> pa.Field:
    metadata = portable(field.metadata) | (inferred_field(field.name, column).metadata or {})
    is_nullable = field.nullable or bool(column.null_count)
    return pa.field(field.name, column.type, is_nullable, metadata or None)


def _column(name: str, values: Any, given: pa.Table, keeps_columns: bool) -> tuple[pa.Field, Any]:
    if (at := given.schema.get_field_index(name)) < 0:
        column = _with_nulls(_inferred(name, values, None), values, given, keeps_columns)
        return pa.field(name, column.type), column
    field, before = given.field(at), given.column(at)
    if json_values.is_json(field):
        if encoded := json_values.encode_result(values, before):
            return field, encoded
        field = field.remove_metadata()
    try:
        column = _inferred(name, values, before)
    except GiveUp:
        if (original := _passed_on(values, field, before)) is None:
            raise
        return field, original
    if keeps_columns and (before.type, column.type) == (pa.string(), pa.large_string()):
        with suppress(pa.ArrowInvalid):  # pandas has only the large type
            column = column.cast(before.type)
    is_same_type = column.type == before.type
    if is_same_type and _equals(before, column):
        return field, before
    may_be_original = any(map(_has_float_gaps, walk(before))) if is_same_type else keeps_columns
    if may_be_original and (original := _passed_on(values, field, before)):
        return field, original
    column = _with_nulls(column, values, given, keeps_columns)
    return field if column.type == before.type else pa.field(name, column.type), column


def _with_nulls(column: Any, values: Any, given: pa.Table, keeps_columns: bool) -> Any:
    """Restore the nulls that became NaN, if the column is one of the input under another name."""
    is_flat = pa.types.is_floating(column.type)
    if not keeps_columns or not (_has_float_gaps(column) if is_flat else column.type.num_fields):
        return column
    for field, before in zip(given.schema, given.columns, strict=True):
        if _may_be_renamed(before, column) and (original := _passed_on(values, field, before)):
            with suppress(pa.ArrowException):  # a nested type must match that of calls without gaps
                return original if is_flat else original.cast(column.type)
    return column


def _may_be_renamed(before: pa.ChunkedArray, column: Any) -> bool:
    """Rule out most columns, because `_passed_on` compares cell by cell."""
    if column.type.num_fields:
        has_nulls = before.type.num_fields and any(map(_has_null_numbers, walk(before)))
        return bool(has_nulls) and any(map(_has_float_gaps, walk(column)))
    if not _has_null_numbers(before):
        return False
    numbers = column.to_numpy(zero_copy_only=False)
    if not len(numbers := numbers[~np.isnan(numbers)]):
        return bool(len(column) <= before.null_count)
    return bool((numbers[:_PROBED_CELLS, None] == before.to_numpy()).any(axis=1).all())


def _has_null_numbers(array: pa.Array | pa.ChunkedArray) -> bool:
    kind = array.type
    return bool(array.null_count and (pa.types.is_floating(kind) or pa.types.is_integer(kind)))


def _equals(before: pa.ChunkedArray, column: pa.Array | pa.ChunkedArray) -> bool:
    return bool(
        before.equals(pa.chunked_array([column]) if isinstance(column, pa.Array) else column)
    )


def _has_float_gaps(array: pa.Array) -> bool:
    """Whether it has floats that are null or NaN, which numpy and pandas do not tell apart."""
    is_float = pa.types.is_floating(array.type)
    return is_float and bool(np.isnan(array.to_numpy(zero_copy_only=False)).any())


def _passed_on(values: Any, field: pa.Field, before: pa.ChunkedArray) -> pa.ChunkedArray | None:
    is_series = hasattr(values, "iloc") and values.ndim == 1
    if not (is_series or isinstance(values, list | np.ndarray)) or _has_empty_struct(field.type):
        return None
    table = pa.table([before], schema=pa.schema([field]))
    with suppress(pa.ArrowException, ValueError):  # the function got another batch_format
        # In a writable DataFrame, nested cells have other types.
        for is_writable in (False, True) if is_series and field.type.num_fields else (False,):
            given = to_batch(table, "pandas" if is_series else "numpy", is_writable=is_writable)
            if original := original_cells(values, given[field.name], before):
                return original
    return None


def _inferred(name: str, values: Any, before: pa.ChunkedArray | None) -> Any:
    if before is not None and pa.types.is_map(before.type):
        with suppress(pa.ArrowException, TypeError):  # no type is inferred from lists of pairs
            return pa.array(values, before.type)
    return _as_given(_to_arrow(name, values), before)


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
    except (pa.ArrowException, OverflowError, TypeError) as error:
        raise GiveUp(f"the column {name!r} of the result cannot be stored: {error}") from None


def _from_objects(values: Any, *, has_gaps: bool) -> pa.Array | pa.ChunkedArray:
    """With `has_gaps`, or among values that are no numbers, NaN is a missing value of pandas."""
    with suppress(pa.ArrowException, OverflowError):
        if not _has_empty_struct((array := pa.array(values, from_pandas=has_gaps)).type):
            return array
    cells = [*map(_storable, values)]
    try:
        return pa.array(cells, from_pandas=True)
    except OverflowError:
        kind = _with_unsigned(pa.infer_type(cells, from_pandas=True), cells)
        with suppress(OverflowError):
            return pa.array(cells, kind, from_pandas=True)
        raise OverflowError("its integers fit neither int64 nor uint64: return text") from None


def _with_unsigned(kind: pa.DataType, cells: list[Any]) -> pa.DataType:
    """Return the type with uint64 where the cells need it. Arrow infers int64 for any integer."""
    if kind == pa.int64():
        return pa.uint64() if any(each and each >= 2**63 for each in cells) else kind
    if pa.types.is_struct(kind):
        rows = [each for each in cells if isinstance(each, dict)]
        return map_children(kind, lambda key, it: _with_unsigned(it, [r.get(key) for r in rows]))
    items = [item for each in cells if isinstance(each, list) for item in each]
    return map_children(kind, lambda _, it: _with_unsigned(it, items))


def _has_empty_struct(kind: pa.DataType) -> bool:
    return kind == pa.struct([]) or any(map(_has_empty_struct, children(kind).values()))


def _storable(cell: Any) -> Any:
    """With lists for tensors, dicts for models, text for paths, and None for {}."""
    if isinstance(cell, PurePath):
        return str(cell)
    if isinstance(cell, dict):
        return {key: _storable(value) for key, value in cell.items()} or None
    if isinstance(cell, list | tuple) or (isinstance(cell, np.ndarray) and cell.dtype.hasobject):
        return [*map(_storable, cell)]
    if isinstance(cell, Enum):
        return _storable(cell.value)
    if not hasattr(cell, "__array__") and (fields := fields_of(cell)) is not None:
        return _storable(fields)
    return _nested(cell)


def _as_numpy(values: Any) -> np.ndarray[Any, Any]:
    if hasattr(values, "detach"):  # a tensor of PyTorch, perhaps on a GPU
        values = values.detach().cpu()
        values = values.float() if _is_short_float(values) else values
    array: np.ndarray[Any, Any] = np.asanyarray(values)
    is_custom = array.dtype.isbuiltin == 2
    return array.astype(np.float32) if is_custom and _is_short_float(array) else array


def _is_short_float(values: Any) -> bool:
    """Whether it has floats of PyTorch or JAX that Arrow lacks. float32 holds them exactly."""
    name = str(getattr(values, "dtype", "")).removeprefix("torch.")
    return name.startswith(("bfloat16", "float8"))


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


def _as_given(column: Any, before: pa.ChunkedArray | None) -> Any:
    """Undo what numpy and pandas have done to a column of the input, also to a changed one."""
    if pa.types.is_floating(column.type) and column.null_count == len(column):
        return pa.nulls(len(column))  # pandas has no type for it
    if before is None or before.type == column.type:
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
