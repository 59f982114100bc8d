"""Pickles all rows of an array in one pass over its buffer, and loads them with one copy each.

The pickles of two rows differ only in their numbers, so the rest is built once. Each is an ordinary
pickle of `numpy.ndarray(shape, dtype, buffer)`, which any reader loads by itself: a result stays
separate from its neighbours, and a row that the user keeps does not keep them in memory.
"""

import pickle
import sys
from typing import Any

_FIRST_USER_DTYPE = 256  # the types of other libraries cannot be named by a text such as "<f4"
_START = pickle.PROTO + b"\x05" + pickle.GLOBAL + b"numpy\nndarray\n"
_TAIL = pickle.TUPLE3 + pickle.REDUCE + pickle.STOP


def dumps_rows(value: Any, prefix: bytes = b"") -> list[bytes] | None:
    """The pickle of each row, after `prefix`; None unless the rows are plain arrays of numbers.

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
            prefix,
            _START,
            _opcodes(value.shape[1:]),
            _opcodes(value.dtype.str),
            pickle.BYTEARRAY8 + row_bytes.to_bytes(8, "little"),
        )
    )
    tail, join = _TAIL, b"".join
    starts = range(0, len(buffer), row_bytes)
    return [join((head, buffer[start : start + row_bytes], tail)) for start in starts]


class RowLoader:
    """Loads what `dumps_rows` has returned. It unpickles only the first of the rows of one form."""

    def __init__(self, prefix: bytes = b"") -> None:
        self._prefix_bytes = len(prefix)
        self.start = prefix + _START  # of all that it can load
        self._head = self.start  # what precedes the numbers in the last pickle
        self._size_bytes = 0  # of that pickle
        self._form: tuple[Any, ...] = ()  # its shape and its type

    def load(self, data: bytes) -> Any:
        """The row, which has its own memory."""
        if len(data) == self._size_bytes and data.startswith(self._head):
            return sys.modules["numpy"].ndarray(*self._form, data, len(self._head)).copy()
        row = pickle.loads(memoryview(data)[self._prefix_bytes :])
        self._size_bytes = 0  # in case of an interrupt
        self._head, self._form = data[: -row.nbytes - len(_TAIL)], (row.shape, row.dtype)
        self._size_bytes = len(data)
        return row


def _has_plain_rows(value: Any) -> bool:
    numpy = sys.modules.get("numpy")
    # A subclass, such as a masked array, has more state than its buffer.
    if numpy is None or type(value) is not numpy.ndarray or value.ndim < 2 or not value.size:
        return False
    dtype = value.dtype
    if dtype.metadata is not None or dtype.names is not None or value[0].flags.fnc:
        return False  # their own pickles keep these
    return dtype.kind in "biufc" and dtype.num < _FIRST_USER_DTYPE


def _opcodes(value: object) -> bytes:
    """A value as a part of a longer pickle: protocol 3 has no frames."""
    return pickle.dumps(value, 3)[2:-1]
