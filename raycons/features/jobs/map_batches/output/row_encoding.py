"""Encodes Arrow rows as bytes that depend only on their values. Stored digests depend on it.

Equal tables can differ in their chunks, dictionaries, offsets and offset widths, the order
of their columns, and the bytes under a null. None of these changes the encoding:

    row      its fields, sorted by name, and 16 zero bytes
    field    a digest of the name and the kind (8 bytes), the value's length (8 bytes), the value
    struct   its fields
    list     a field with the positions of its nulls, and a field with its other items

A null field is left out. JSON Lines needs that: a piece of a file gets a column for each key that
any of its rows has.
"""

import struct
from collections.abc import Iterable, Iterator
from functools import cache
from hashlib import sha256
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from raycons.features.jobs.map_batches.core.call_records import EncodedRows

Integers = NDArray[np.int64]

_BYTES = pa.large_binary()
_HEADER_BYTES = 16
_KINDS = {
    **{each.id: "string" for each in (pa.string(), pa.large_string(), pa.string_view())},
    **{each.id: "binary" for each in (pa.binary(), pa.large_binary(), pa.binary_view())},
}


class _Values(NamedTuple):
    """The encoded values of an array, without its nulls."""

    kind: str
    data: pa.Buffer
    layout: Integers | int  # their offsets in `data`, or their common width

    def offsets(self, indices: Integers) -> Integers:
        return indices * self.layout if isinstance(self.layout, int) else self.layout[indices]


def encode_rows(table: pa.Table) -> EncodedRows:
    """Encode each row of a table.

    >>> plain = pa.table({"a": ["x", None], "b": [1, 2]})
    >>> other = pa.table({"b": [0, 1, 2], "a": pa.array(["y", "x", None]).dictionary_encode()})
    >>> encode_rows(plain) == encode_rows(other[1:])
    True
    """
    columns = (it.chunk(0) if it.num_chunks == 1 else it.combine_chunks() for it in table.columns)
    offsets, data = _record(zip(table.column_names, columns, strict=True), len(table))
    return EncodedRows(memoryview(data)[: offsets[-1]], offsets.data)


def plain(array: pa.Array) -> pa.Array:
    """Strip dictionaries and extension types, and turn a map into a list of its entries."""
    if isinstance(array, pa.DictionaryArray):
        return plain(array.dictionary_decode())
    if isinstance(array, pa.ExtensionArray):
        return plain(array.storage)
    if isinstance(array, pa.MapArray):
        entries = pa.StructArray.from_arrays(array.values.flatten(), ["key", "value"])
        kind, buffers = pa.list_(entries.type), array.buffers()[:2]
        return pa.Array.from_buffers(kind, len(array), buffers, -1, array.offset, [entries])
    return array


def _record(fields: Iterable[tuple[str, pa.Array]], count: int) -> tuple[Integers, pa.Buffer]:
    parts: list[pa.Array] = []
    rows = np.arange(count + 1)
    for name, array in sorted(fields, key=lambda each: each[0]):
        values, is_valid = _encode(array)
        if is_valid is None and isinstance(values.layout, int):
            # One header serves all rows, which saves a third of the time for a wide table.
            header = struct.pack("<QQ", _tag(name, values), values.layout)
            parts += pa.scalar(header, _BYTES), _array(values.offsets(rows), values.data)
        else:
            parts += _field(name, values, rows if is_valid is None else _running_sum(is_valid))
    end = pa.py_buffer(bytes(_HEADER_BYTES * count))
    return _join([*parts, _array(rows * _HEADER_BYTES, end)])


def _field(name: str, values: _Values, bounds: Integers) -> Iterator[pa.Array]:
    """Yield headers and contents. Row `n` gets the values from `bounds[n]` to `bounds[n + 1]`."""
    offsets, is_present = values.offsets(bounds), bounds[1:] > bounds[:-1]
    lengths = (offsets[1:] - offsets[:-1])[is_present]
    headers = np.empty((len(lengths), 2), "<u8")
    headers[:, 0] = _tag(name, values)
    headers[:, 1] = lengths
    yield _array(_running_sum(is_present) * _HEADER_BYTES, pa.py_buffer(headers))
    yield _array(offsets, values.data)


def _tag(name: str, values: _Values) -> int:
    return int.from_bytes(sha256(f"{values.kind}\0{name}".encode()).digest()[:8])


def _encode(array: pa.Array) -> tuple[_Values, NDArray[np.bool_] | None]:
    """Return the values, and which elements of the array have one; None: all."""
    # Other extension types are known only in processes that have imported their library.
    shape = array.type.shape if isinstance(array, pa.FixedShapeTensorArray) else ""
    array = plain(array)
    is_valid = array.is_valid().to_numpy(zero_copy_only=False) if array.null_count else None
    if array.null_count == len(array):
        return _Values("", pa.py_buffer(b""), 0), is_valid
    if isinstance(array, pa.StructArray):
        fields = zip((each.name for each in array.type), array.flatten(), strict=True)
        structs = _array(*_record(fields, len(array))).filter(array.is_valid())
        return _leaves(structs)._replace(kind="struct"), is_valid
    if pa.types.is_nested(array.type):
        offsets, data = _lists(array)
        return _Values(f"list{shape}", data, offsets), is_valid
    return _leaves(array), is_valid


def _lists(array: pa.Array) -> tuple[Integers, pa.Buffer]:
    bounds = _running_sum(array.value_lengths().drop_null().to_numpy())
    items, is_valid = _encode(array.flatten())
    if not isinstance(items.layout, int):  # each needs its length
        offsets, data = _join(_field("", items, np.arange(len(items.layout))))
        items = _Values(items.kind, data, offsets)
    nulls = bounds[:0] if is_valid is None else np.flatnonzero(~is_valid)
    positions = nulls - bounds[np.searchsorted(bounds, nulls, "right") - 1]
    null_bounds = np.searchsorted(nulls, bounds)
    gaps = _field("nulls", _Values("", pa.py_buffer(positions), 8), null_bounds)
    return _join([*gaps, *_field("items", items, bounds - null_bounds)])


def _leaves(array: pa.Array) -> _Values:
    if kind := _KINDS.get(array.type.id):
        offsets, data = _buffers(_without_nulls(array.cast(_BYTES)))
        return _Values(kind, data, offsets)
    values = _without_nulls(array.cast(pa.uint8()) if pa.types.is_boolean(array.type) else array)
    width = values.type.byte_width
    return _Values(str(array.type), values.buffers()[1][values.offset * width :], width)


def _without_nulls(array: pa.Array) -> pa.Array:
    return array.drop_null() if array.null_count else array


def _running_sum(counts: NDArray[np.generic]) -> Integers:
    sums = np.zeros(len(counts) + 1, np.int64)
    counts.cumsum(out=sums[1:])  # type: ignore[arg-type]  # numpy's stubs lack this case
    return sums


def _array(offsets: Integers, data: pa.Buffer) -> pa.Array:
    return pa.Array.from_buffers(_BYTES, len(offsets) - 1, [None, pa.py_buffer(offsets), data], 0)


def _join(arrays: Iterable[pa.Array]) -> tuple[Integers, pa.Buffer]:
    return _buffers(pc.binary_join_element_wise(*arrays, _no_separator()))


@cache
def _no_separator() -> pa.Scalar:
    return pa.scalar(b"", _BYTES)  # not at import, because Arrow loads pandas for it


def _buffers(array: pa.Array) -> tuple[Integers, pa.Buffer]:
    _, offsets, data = array.buffers()
    view = np.frombuffer(offsets, np.int64, len(array) + 1, 8 * array.offset)
    return view, data or pa.py_buffer(b"")
