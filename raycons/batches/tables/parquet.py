"""Writes a table as one Parquet file, a row group at a time."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import IO, Any

import numpy
import pyarrow as pa
import pyarrow.parquet as pq

from raycons.batches.tables.shapes import Kind, Shape
from raycons.batches.tables.spool import Spool
from raycons.batches.tables.values import as_text

GROUP_BYTES = 8 << 20

_TYPES: dict[Kind, pa.DataType] = {
    "bool": pa.bool_(),
    "int64": pa.int64(),
    "uint64": pa.uint64(),
    "float": pa.float64(),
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
            group.append(pa.record_batch([*map(_array, chunk, shapes)], schema=schema))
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
        return pa.StructArray.from_arrays(fields, [*shape.fields], mask=_missing(values))
    if kind == "text":
        values = [each if each is None or type(each) is str else as_text(each) for each in values]
    return pa.array(values, _TYPES[kind])


def _lists(values: Sequence[Any], items: Shape) -> pa.Array:
    filled = [each for each in values if each is not None and len(each)]
    if items.dtype is not None:
        flat = pa.array(numpy.concatenate([numpy.empty(0, items.dtype), *filled]))
    else:
        lists = (each if type(each) is list else each.tolist() for each in filled)
        flat = _array([*chain.from_iterable(lists)], items)
    ends = accumulate((0 if each is None else len(each) for each in values), initial=0)
    return pa.ListArray.from_arrays(pa.array(ends, pa.int32()), flat, mask=_missing(values))


def _missing(values: Sequence[Any]) -> pa.Array:
    return pa.array([each is None for each in values], pa.bool_())
