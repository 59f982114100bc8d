"""How a batch recognizes its units: by digests of their contents, and of the user's keys."""

import datetime
import pickle
import reprlib
from collections import namedtuple
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from enum import Enum
from functools import partial
from hashlib import blake2b
from numbers import Integral
from pathlib import PurePath
from typing import Any, NamedTuple
from uuid import UUID

from raycons.errors import BadArgument
from raycons.runtime.serialization.pickles import Definitions, dumps, dumps_local

DIGEST_BYTES = 16

_ROWS = "pandas.core.frame"  # the module of the classes that `itertuples` makes


class DigestedInput(NamedTuple):
    """An input, and how to recognize it."""

    key: bytes  # a digest; b"": inputs are known by their places
    content: bytes  # a digest
    pickled: bytes
    plain_key: object = None  # what `key=` has returned, in built-in types


class InputDigests:
    """Digests of the units of a batch, from the first one on."""

    def __init__(self, *, is_keyed: bool) -> None:
        self.total = 0
        self._is_keyed = is_keyed
        self._contents = bytearray()
        self._units: dict[bytes, int] = {}  # the first unit with a key
        self._others: dict[bytes, list[int]] = {}  # later ones, whose inputs have other contents

    def add(self, digests: bytes) -> None:
        """Add the next units; see `digests_of`."""
        for content, key in split_digests(digests, is_keyed=self._is_keyed):
            self._contents += content
            if key and self._units.setdefault(key, self.total) != self.total:
                self._others.setdefault(key, []).append(self.total)
            self.total += 1

    def candidates(self, key: bytes, position: int) -> Sequence[int]:
        """The units that the input with this key, at this position of the list, may be."""
        if not key:
            return (position,) if position < self.total else ()
        first = self._units.get(key)
        return () if first is None else (first, *self._others.get(key, ()))

    def has(self, unit: int, content: bytes) -> bool:
        """Whether the input of a unit has this content, in the same bytes."""
        return self._contents.startswith(content, unit * DIGEST_BYTES)


def digests_of(inputs: Sequence[DigestedInput]) -> bytes:
    """The stored digests of some units."""
    return b"".join([each.content + each.key for each in inputs])


def split_digests(digests: bytes, *, is_keyed: bool) -> Iterator[tuple[bytes, bytes]]:
    """The digests of the content and of the key of each unit."""
    step = 2 * DIGEST_BYTES if is_keyed else DIGEST_BYTES
    for at in range(0, len(digests), step):
        yield digests[at : at + DIGEST_BYTES], digests[at + DIGEST_BYTES : at + step]


class InputHasher:
    """Makes the digests of a list of inputs."""

    def __init__(self, key: Callable[[Any], object] | None) -> None:
        self._key = key
        self._count = 0
        self._positions: dict[bytes, int] = {}  # by key
        self._definitions: Definitions = {}

    def digest_input(self, value: Any) -> DigestedInput:
        """The next input; raises BadArgument if it cannot be stored, or has the key of another."""
        self._define_row(type(value))
        try:
            pickled = dumps(value, self._definitions)
        except Exception as error:  # the user's classes may raise anything
            shown = reprlib.repr(value)
            raise BadArgument(f"input {self._count}, {shown}, cannot be stored: {error}") from error
        # The definitions of the main program's classes have other bytes in each process.
        content = dumps_local(value) if b"_main__" in pickled else pickled
        key, plain_key = self._key_of(value)
        self._count += 1
        return DigestedInput(key, _digest(content), pickled, plain_key)

    def _define_row(self, kind: type) -> None:
        """Store the class of `DataFrame.itertuples` as the call that makes it.

        By value it has kilobytes of bytecode, and other bytes in each run.
        """
        if kind.__module__ == _ROWS and hasattr(kind, "_fields") and kind not in self._definitions:
            self._definitions[kind] = pickle.dumps(_RowClass(kind), protocol=5)

    def _key_of(self, value: Any) -> tuple[bytes, object]:
        """The digest of an input's key, and that key in built-in types."""
        if self._key is None:
            return b"", None
        key = normalize_key(self._key(value))
        digest = key_digest(key)
        before = self._positions.setdefault(digest, self._count)
        if before != self._count:
            shown = reprlib.repr(key)
            raise BadArgument(f"inputs {before} and {self._count} have the same key, {shown}")
        return digest, key


class _RowClass:
    """Unpickles as a named tuple class with the fields of this one."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind

    def __reduce__(self) -> tuple[Any, ...]:
        make = partial(namedtuple, rename=True, module=_ROWS)
        return make, (self._kind.__name__, self._kind._fields)


def key_digest(key: object) -> bytes:
    """The digest of what `key=` has returned; raises BadArgument."""
    return _digest(repr(normalize_key(key)).encode("utf-8", "surrogateescape"))


def normalize_key(key: object) -> object:
    """A key in built-in types; raises BadArgument for one that may look different next time.

    >>> normalize_key((PurePath("a/b"), UUID(int=7), datetime.date(2026, 1, 31), 4))
    ('a/b', '00000000-0000-0000-0000-000000000007', '2026-01-31', 4)
    """
    match key:
        case _ if key is None or type(key) in (str, int, bytes, float, bool):
            return key
        case tuple():
            return tuple(map(normalize_key, key))
        case Enum():
            return key.name
        case str() | PurePath() | UUID() | datetime.date() | Decimal():
            return str.__str__(str(key))  # a `__str__` may return a subclass
        case Integral():  # of numpy
            return int(key)
        case float():  # of numpy, as in a row of pandas
            return float(key)
    raise BadArgument(
        f"key= returned {reprlib.repr(key)}: return a string, a number, bytes, a path, a date, or "
        "a tuple of them"
    )


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=DIGEST_BYTES).digest()
