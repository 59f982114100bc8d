"""Walks nested Arrow types and arrays, and replaces the types that readers of Parquet fail on."""

import functools
import io
from collections.abc import Callable, Iterator

import pyarrow as pa
import pyarrow.parquet as pq

from raycons.features.jobs.map_batches.output.row_encoding import plain


def children(kind: pa.DataType) -> dict[str, pa.DataType]:
    """Return the types directly inside a type, by name. The items of a list have the name ""."""
    if pa.types.is_map(kind):
        return {"key": kind.key_type, "value": kind.item_type}
    if pa.types.is_struct(kind):
        return {each.name: each.type for each in kind}
    return {"": kind.field(0).type} if kind.num_fields == 1 else {}


def map_children(
    kind: pa.DataType, change: Callable[[str, pa.DataType], pa.DataType]
) -> pa.DataType:
    """Return the type with `change` applied to each of its `children`."""
    old = children(kind)
    if (new := {name: change(name, each) for name, each in old.items()}) == old:
        return kind
    if pa.types.is_map(kind):
        return pa.map_(new["key"], new["value"])
    if pa.types.is_struct(kind):
        return pa.struct([each.with_type(new[each.name]) for each in kind])
    if pa.types.is_large_list(kind):
        return pa.large_list(new[""])
    return pa.list_(new[""], getattr(kind, "list_size", -1))


def walk(column: pa.Array | pa.ChunkedArray) -> Iterator[pa.Array]:
    """Yield the chunks of a column, and all arrays inside them."""
    for array in map(plain, getattr(column, "chunks", [column])):
        yield array
        if isinstance(array, pa.StructArray):
            for field in array.flatten():
                yield from walk(field)
        elif hasattr(array, "value_lengths"):
            yield from walk(array.flatten())


def storable(kind: pa.DataType) -> pa.DataType:
    """Return a type for the same values that can be read back from Parquet."""
    if pa.types.is_dictionary(kind):
        if pa.types.is_null(kind.value_type):
            return kind.value_type
        # An index of pandas fits the categories of one call, and a file has those of many.
        if kind.index_type.bit_width < 32:
            return pa.dictionary(pa.int32(), kind.value_type, kind.ordered)
    if pa.types.is_fixed_size_list(kind) and not kind.list_size:
        kind = pa.list_(kind.value_type)
    return map_children(kind, lambda _, each: storable(each))


def with_variable_lists(kind: pa.DataType) -> pa.DataType:
    """Replace vectors and tensors with lists, which every version of pyarrow reads with nulls.

    >>> print(with_variable_lists(pa.fixed_shape_tensor(pa.int8(), [2, 3])))
    list<item: list<item: int8>>
    """
    if isinstance(kind, pa.FixedShapeTensorType):
        return functools.reduce(lambda inner, _: pa.list_(inner), kind.shape, kind.value_type)
    if pa.types.is_fixed_size_list(kind):
        kind = pa.list_(kind.value_type)
    return map_children(kind, lambda _, each: with_variable_lists(each))


def has_unreadable_nulls(column: pa.Array | pa.ChunkedArray) -> bool:
    """Whether a vector is null, and the installed pyarrow would write it but not read it."""
    return not _reads_null_vectors() and any(
        pa.types.is_fixed_size_list(each.type) and each.null_count for each in walk(column)
    )


@functools.cache
def _reads_null_vectors() -> bool:
    sink = io.BytesIO()
    try:
        pq.write_table(pa.table({"x": pa.array([None, [1, 2]], pa.list_(pa.int8(), 2))}), sink)
        # A thread that prefetches needs the GIL afterward, which hangs a program that is exiting.
        pq.ParquetFile(sink, pre_buffer=False).read(use_threads=False)
    except pa.ArrowException:
        return False
    return True
