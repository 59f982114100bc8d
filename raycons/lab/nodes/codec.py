"""Serializes the values that a node sends and stores on Ray.

The format is MessagePack, which has only one kind of sequence. So each container becomes an array
that starts with a tag for its type: a tuple that arrived as a list would no longer equal itself.

The tag of an enum, named tuple or dataclass is its name. Decoding looks for it among the classes
that the process already has. It imports nothing, and calls no constructor of a user's record.

>>> codec = ValueCodec()
>>> codec.decode(codec.encode({(1, "m2"): [{3}, Request(7, "get", "x")]}))
{(1, 'm2'): [{3}, Request(id=7, op='get', key='x', value=None)]}
"""

import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, Flag
from typing import Any

import msgspec

from raycons.lab.nodes.journal import Change, Reference
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.request import Request
from raycons.lab.nodes.values import SCALARS, attributes_of, is_record_class, make_dataclass

_TAGS = {tuple: 0, Request: 1, Reference: 2, frozenset: 3, list: 4, set: 5, dict: 6}
_BUILDERS: list[Callable[[Any], Any]] = [getattr(kind, "_make", kind) for kind in _TAGS]
_DICT = _TAGS[dict]
_HEADER = struct.Struct("<II")  # the size and the checksum of a journal's record


class ValueCodec:
    """For the results of `copy_value`. Raises NodeError if a class is unknown or ambiguous."""

    def __init__(self) -> None:
        self._classes: dict[str, Any] = {}

    def encode(self, value: Any) -> bytes:
        return msgspec.msgpack.encode(value if type(value) in SCALARS else self._tagged(value))

    def decode(self, data: bytes) -> Any:
        """Return a copy of the value that was encoded."""
        value = msgspec.msgpack.decode(data)
        return self._untagged(value) if type(value) is list else value

    def encode_record(self, changes: Sequence[Change]) -> bytes:
        """Serialize a handler's changes, so that they survive a crash together or not at all."""
        body = self.encode(changes)
        return _HEADER.pack(len(body), zlib.crc32(body)) + body

    def decode_journal(self, disk: bytes) -> list[Change]:
        """Return the changes in all intact records."""
        return [change for record in _records(disk) for change in self.decode(record)]

    def _tagged(self, value: Any) -> list[Any]:
        tag: int | str | None = _TAGS.get(type(value))
        if tag is None:
            if self._class(tag := _name(type(value))) is not type(value):
                raise NodeError(f"two classes are named {tag}; rename one to use it on Ray")
            if isinstance(value, Enum):
                value = [value.value if isinstance(value, Flag) else value.name]
            elif not isinstance(value, tuple):
                value = [attributes_of(value)]
        items = (*value, *value.values()) if tag == _DICT else value
        return [tag, *[item if type(item) in SCALARS else self._tagged(item) for item in items]]

    def _untagged(self, tagged: list[Any]) -> Any:
        tag = tagged.pop(0)
        items = [self._untagged(item) if type(item) is list else item for item in tagged]
        if tag == _DICT:  # the keys, and then the values
            return dict(zip(items, items[len(items) // 2 :], strict=False))
        if type(tag) is int:
            return _BUILDERS[tag](items)
        if issubclass(kind := self._class(tag), Enum):
            return kind(items[0]) if issubclass(kind, Flag) else kind[items[0]]
        if issubclass(kind, tuple):
            return tuple.__new__(kind, items)
        return make_dataclass(kind, items[0])

    def _class(self, name: str) -> Any:
        """The latest definition, since a notebook keeps the earlier ones."""
        if name not in self._classes:
            found = [it for it in _subclasses(object) if _name(it) == name and is_record_class(it)]
            if not found:
                raise NodeError(f"{name} is unknown here; define or import it outside the handlers")
            self._classes[name] = found[-1]
        return self._classes[name]


def intact_size(disk: bytes) -> int:
    """The size of a journal without its torn tail. Truncate a file to it before appending."""
    return sum(_HEADER.size + len(record) for record in _records(disk))


def _records(disk: bytes) -> Iterator[bytes]:
    end = 0
    while (start := end + _HEADER.size) <= len(disk):
        size, checksum = _HEADER.unpack_from(disk, end)
        end = start + size
        record = disk[start:end]
        if not record or zlib.crc32(record) != checksum:
            return
        yield record


def _name(kind: type) -> str:
    return f"{vars(kind).get('__module__')}.{kind.__name__}"  # Ray does not keep `__qualname__`


def _subclasses(base: type) -> Iterator[type]:
    kind: type
    for kind in type.__subclasses__(base):
        if kind.__base__ is base:  # not again for its other bases
            yield kind
            yield from _subclasses(kind)
