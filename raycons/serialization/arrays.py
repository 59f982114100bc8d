"""Pickles all rows of an array in one pass over its buffer.

The pickles of two rows differ only in their numbers, so the rest is built once. Each is an ordinary
pickle of `numpy.ndarray(shape, dtype, buffer)`, which any reader loads by itself: a result stays
separate from its neighbours, and a row that the user keeps does not keep them in memory.
"""

from __future__ import annotations

import pickle
import sys
from typing import Any

_FIRST_USER_DTYPE = 256  # the types of other libraries cannot be named by a text such as "<f4"


def dumps_rows(value: Any) -> list[bytes] | None:
    """The pickle of each row; None unless the rows are plain arrays of numbers.

    >>> import numpy
    >>> [pickle.loads(each) for each in dumps_rows(numpy.eye(2))]
    [array([1., 0.]), array([0., 1.])]
    """
    if not _has_plain_rows(value):
        return None
    buffer = memoryview(sys.modules["numpy"].ascontiguousarray(value).reshape(-1).view("u1"))
    row_bytes = len(buffer) // len(value)
    head = b"".join(
        (
            pickle.PROTO + b"\x05",
            pickle.GLOBAL + b"numpy\nndarray\n",
            _opcodes(value.shape[1:]),
            _opcodes(value.dtype.str),
            pickle.BYTEARRAY8 + row_bytes.to_bytes(8, "little"),
        )
    )
    tail, join = pickle.TUPLE3 + pickle.REDUCE + pickle.STOP, b"".join
    starts = range(0, len(buffer), row_bytes)
    return [join((head, buffer[start : start + row_bytes], tail)) for start in starts]


def _has_plain_rows(value: Any) -> bool:
    numpy = sys.modules.get("numpy")
    # A subclass, such as a masked array, has more state than its buffer.
    if numpy is None or type(value) is not numpy.ndarray or value.ndim < 2 or not value.size:
        return False
    dtype = value.dtype
    if dtype.metadata is not None or dtype.names is not None or numpy.isfortran(value[0]):
        return False  # their own pickles keep these
    return dtype.kind in "biufc" and dtype.num < _FIRST_USER_DTYPE


def _opcodes(value: object) -> bytes:
    """A value as a part of a longer pickle: protocol 3 has no frames."""
    return pickle.dumps(value, 3)[2:-1]
