"""The stored form of a batch's lists: of inputs, of results, and of the keys from `key=`.

Only people read those keys, in tables and on pages; a batch recognizes its units by digests. Keys
consist of built-in types, so reading them runs no code of the user.
"""

import io
import pickle
import zlib
from collections.abc import Sequence
from typing import Any, NoReturn

import msgspec

from raycons.runtime.serialization.pickles import has_definitions
from raycons.util.formatting import shortened

MAX_RECORDS = 2  # the keys of a record of inputs may be so many times its limit
OVERHEAD_BYTES = 16  # of a text in a pickle, at most


def encode_list(values: Sequence[object]) -> bytes:
    """The stored form of a list, compressed if its values repeat the definitions of classes."""
    data = msgspec.msgpack.encode(values)
    return zlib.compress(data, 1) if len(values) > 1 and has_definitions(data) else data


def decode_list[T](stored: bytes, kind: type[T]) -> T:
    """The inverse of `encode_list`. No list in msgpack begins as compressed data does."""
    data = zlib.decompress(stored) if stored[:1] == b"x" else stored
    return msgspec.msgpack.decode(data, type=kind)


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
    return [*PlainUnpickler(io.BytesIO(zlib.decompress(stored))).load()]


def _encode(keys: Sequence[object]) -> bytes:
    return zlib.compress(pickle.dumps([*keys], protocol=5), 1)


class PlainUnpickler(pickle.Unpickler):
    """Loads only built-in types, and so runs no code."""

    refusal = "stored keys must not refer to classes, but these refer to"

    def find_class(self, module: str, name: str, /) -> NoReturn:
        raise pickle.UnpicklingError(f"{self.refusal} {name}")
