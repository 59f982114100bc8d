"""The stored form of the keys that `key=` has returned for some inputs.

Only people read these, in tables and on pages; a batch recognizes its units by digests. Keys
consist of built-in types, so reading them runs no code of the user.
"""

import io
import pickle
import zlib
from collections.abc import Sequence
from typing import Any, NoReturn

from raycons.util.formatting import shortened

MAX_RECORDS = 2  # the keys of a record of inputs may be so many times its limit
OVERHEAD_BYTES = 16  # of a text in a pickle, at most


def encode_keys(keys: Sequence[object], max_bytes: int) -> bytes:
    """The stored form. If that would exceed `max_bytes`, the long keys become shortened texts.

    >>> decode_keys(encode_keys([("a", 1), 2**70], 100))
    [('a', 1), 1180591620717411303424]
    >>> decode_keys(encode_keys([7, str([*range(999)])], 80))
    [7, "'[0, 1, 2, ... 97, 998]'"]
    """
    if len(stored := _encode(keys)) <= max_bytes:
        return stored
    most = max_bytes // len(keys) - OVERHEAD_BYTES
    return _encode([shortened(text, most) if len(text := ascii(k)) > most else k for k in keys])


def decode_keys(stored: bytes) -> list[Any]:
    """The inverse of `encode_keys`."""
    return [*_WithoutClasses(io.BytesIO(zlib.decompress(stored))).load()]


def _encode(keys: Sequence[object]) -> bytes:
    return zlib.compress(pickle.dumps([*keys], protocol=5), 1)


class _WithoutClasses(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> NoReturn:
        raise pickle.UnpicklingError(
            f"stored keys must not refer to classes, but these refer to {name}"
        )
