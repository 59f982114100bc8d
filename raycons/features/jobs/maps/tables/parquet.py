"""Writes a table as one Parquet file, a row group at a time.

The usual columns are made from buffers, because `pyarrow.array` imports pandas, which takes 45 MB.
"""

from array import array
from collections.abc import Sequence
from itertools import accumulate, chain
from typing import IO, Any

import numpy
import pyarrow as pa
import pyarrow.parquet as pq

from raycons.features.jobs.maps.tables.shapes import Kind, Shape
from raycons.features.jobs.maps.tables.spool import Spool
from raycons.features.jobs.maps.tables.values import as_text

GROUP_BYTES = 4 << 20

_TYPES: dict[Kind, pa.DataType] = {
    "text": pa.string(),
    "bytes": pa.binary(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "duration": pa.duration("us"),
    "datetime": pa.timestamp("us"),
    "utc": pa.timestamp("us", "UTC"),
}


def write_parquet(spool: Spool, sink: IO[bytes]) -> None:
    """Write all rows."""
    names = [column.name for column in spool.columns]
    shapes = [*map(spool.shape_of, spool.columns)]
    schema = pa.schema(zip(names, (_array([], shape).type for shape in shapes), strict=True))
    with pq.ParquetWriter(sink, schema, compression="zstd") as writer:
        group, size_bytes = [], 0
        for chunk in spool.chunks():
            group.append(
                pa.RecordBatch.from_arrays(
                    [*map(_array, chunk, shapes, strict=True)], schema=schema
                )
            )
            size_bytes += group[-1].nbytes
            if size_bytes >= GROUP_BYTES:
                writer.write_table(pa.Table.from_batches(group))
                group, size_bytes = [], 0
        if group:
            writer.write_table(pa.Table.from_batches(group))


def _array(values: Sequence[Any], shape: Shape) -> pa.Array:
    kind = shape.kind
    if shape.has_nan and kind != "float":
        values = [None if type(each) is float and each != each else each for each in values]
    if kind == "list":
        return _lists(values, shape.items or Shape())
    if kind == "record":
        fields = [
            _array([each.get(name) if each else None for each in values], inner)
            for name, inner in shape.fields.items()
        ]
        types = [(name, each.type) for name, each in zip(shape.fields, fields, strict=True)]
        return _of_buffers(pa.struct(types), values, children=fields)
    if kind == "text":
        texts = (each if each is None or type(each) is str else as_text(each) for each in values)
        values = [None if each is None else each.encode() for each in texts]
    if kind in ("text", "bytes"):
        return _of_buffers(_TYPES[kind], values, _offsets(values), b"".join(filter(None, values)))
    if kind in ("bool", "int64", "uint64", "float"):
        numbers = numpy.array([0 if each is None else each for each in values], kind)
        return _of_numbers(numbers, values)
    return pa.array(values, _TYPES[kind])


def _lists(values: Sequence[Any], items: Shape) -> pa.Array:
    filled = [each for each in values if each is not None and len(each)]
    if items.dtype is not None:
        flat = _of_numbers(numpy.concatenate([numpy.empty(0, items.dtype), *filled]))
    else:
        lists = (each if type(each) is list else each.tolist() for each in filled)
        flat = _array([*chain.from_iterable(lists)], items)
    return _of_buffers(pa.list_(flat.type), values, _offsets(values), children=[flat])


def _of_numbers(numbers: Any, values: Sequence[Any] | None = None) -> pa.Array:
    """`values` show which are missing; None: none is."""
    data = _bits(numbers) if numbers.dtype == bool else pa.py_buffer(numbers)
    present = None if values is None else _present(values)
    return pa.Array.from_buffers(pa.from_numpy_dtype(numbers.dtype), len(numbers), [present, data])


def _of_buffers(
    kind: pa.DataType, values: Sequence[Any], *data: Any, children: Any = None
) -> pa.Array:
    buffers = [_present(values), *map(pa.py_buffer, data)]
    return pa.Array.from_buffers(kind, len(values), buffers, children=children)


def _offsets(values: Sequence[Any]) -> Any:
    ends = accumulate((0 if each is None else len(each) for each in values), initial=0)
    return array("i", ends)  # it raises beyond 32 bits


def _present(values: Sequence[Any]) -> pa.Buffer:
    return _bits(numpy.array([each is not None for each in values], bool))


def _bits(flags: Any) -> pa.Buffer:
    return pa.py_buffer(numpy.packbits(flags, bitorder="little"))
