"""Stored bytes as text for people, whichever codec has written them.

A pickle is read with a stand-in for each class and function that it names, so nothing is imported
and no code of the writer runs. A field's name shows whether it is a secret. So fields without
names, as in many pickles of a named tuple, are hidden, unless their type is well known.
"""

import datetime
import io
import json
import pickle
import re
import struct
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Any, ClassVar

import msgspec

from raycons.util.masking import HIDDEN, is_secret, masked

MAX_DEPTH = 8
MAX_PARTS = 5000  # a small pickle can repeat one list a billion times
MAX_DECODED_BYTES = 256 * 1024  # a longer pickle or JSON is described by its size
BYTES_PER_CHARACTER = 100  # and so is one that is far longer than its text may be
MARGIN = 5000  # characters behind a cut that are searched for the end of a secret

# Objects of these packages hold the cluster's secret, passwords of databases, or environments.
_OPAQUE = frozenset({"raycons", "ray", "os", "psycopg", "psycopg2", "sqlalchemy", "cloudpickle"})
_HARMLESS = frozenset(
    {"builtins", "collections", "datetime", "decimal", "enum", "fractions", "pathlib", "zoneinfo"}
)
_SECRET_CLASS = re.compile("secret|password|credential", re.IGNORECASE)
_NUMPY_FORMATS = {"i8": "q", "i4": "i", "f8": "d", "f4": "f", "b1": "?"}


def as_text(data: bytes, max_length: int) -> str:
    """The value that these bytes most likely stand for, cut off after `max_length` characters.

    >>> as_text(b"queued", 80), as_text(pickle.dumps({"page": 7}), 80)
    ('queued', "{'page': 7}")
    """
    return plain_text(_text_of(data, max_length), max_length)


def plain_text(text: str, max_length: int) -> str:
    """A text without its secrets, cut off after `max_length` characters."""
    # First mask, then cut: the end of a URL is what shows that it has a password.
    return _cut(masked(_cut(text, max_length + MARGIN)), max_length)


def _cut(text: str, max_length: int) -> str:
    return text if len(text) <= max_length else f"{text[:max_length]}…"


def shard_of(pickled: bytes) -> tuple[str, int, int] | None:
    """For a unit of `map_batches`: its file, its number there, and the shards of that file."""
    try:
        given = _load(pickled[:MAX_DECODED_BYTES])
        file, number, total, *_ = given.arguments[0].arguments
        path = file.state["path"]
    except Exception:  # noqa: BLE001 - any client can store any pickle
        return None
    is_valid = isinstance(path, str) and type(number) is type(total) is int
    return (path, number, total) if is_valid else None


def _text_of(data: bytes, max_length: int) -> str:
    is_short = len(data) <= min(MAX_DECODED_BYTES, BYTES_PER_CHARACTER * max_length)

    def decoded(decode: Callable[[bytes], Any]) -> str:
        text = ""
        try:
            for part in islice(_parts(decode(data), 0), MAX_PARTS) if is_short else ():
                if len(text := text + part) > max_length:
                    break
        except Exception:  # noqa: BLE001 - another format, or more than the stand-ins can do
            return ""
        return text

    if len(data) > 2 and data[0] == pickle.PROTO[0] and 2 <= data[1] <= pickle.HIGHEST_PROTOCOL:
        return decoded(_load) or f"<a pickle of {len(data):,} bytes>"
    try:
        text = data.decode()
    except UnicodeDecodeError:
        if not is_short:
            return f"<{len(data):,} bytes>"
        start = plain_text(data.decode("latin-1"), 64).encode("latin-1", "ignore")
        return decoded(msgspec.msgpack.decode) or f"<{len(data):,} bytes> {start!r}"
    if text[:1] not in ("{", "["):
        return text
    return decoded(json.loads) or text if is_short else f"<{len(data):,} bytes of text>"


class _StandIn:
    """Records how a pickle makes an object, instead of making it."""

    module: ClassVar[str]
    field_names: ClassVar[tuple[str, ...]] = ()  # only if the pickle has the class's definition
    arguments: tuple[Any, ...]
    state: Any = None

    def __new__(cls, *arguments: Any, **_: Any) -> Any:
        # These make a class from its definition, and the pickle goes on to make objects of it.
        match cls.__name__, arguments:
            case "_class_named", (name, definition):
                made = _stand_in("", name.rpartition(":")[2])
                with suppress(Exception):
                    defined = _load(definition)
                    made.module, made.field_names = defined.module, defined.field_names
                return made
            case "_make_skeleton_class", (_, name, *_):
                return _stand_in("", name)
            case "_make_skeleton_enum", (_, name, *_):
                return _stand_in("enum", name)
            case "_class_setstate", (type() as made, (attributes, *_)):
                names = attributes.get("_fields") or attributes.get("__dataclass_fields__", ())
                made.field_names = tuple(names)
                return made
        instance = super().__new__(cls)
        instance.arguments = arguments
        return instance

    def __call__(self, *arguments: Any) -> Any:
        match self.arguments:
            case (type() as kind, str()) if type(self).__name__ == "getattr":  # a class method
                return kind(*arguments)
        return self

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def __setitem__(self, key: Any, value: Any) -> None:
        self.state = self.state or {}
        self.state[key] = value

    def append(self, item: Any) -> None:
        self.arguments += (item,)

    def extend(self, items: Iterable[Any]) -> None:
        self.arguments += tuple(items)


def _stand_in(module: str, name: str) -> type[_StandIn]:
    return type(name, (_StandIn,), {"module": module})


class _Unpickler(pickle._Unpickler):
    """The one in Python: that in C allocates its memo up to any index that the data name."""

    def find_class(self, module: str, name: str) -> type[_StandIn]:
        return _stand_in(module, name)


def _load(pickled: bytes) -> Any:
    return _Unpickler(io.BytesIO(pickled)).load()


def _parts(value: Any, depth: int) -> Iterator[str]:
    """The `repr` of a value in parts, so that the caller can stop at any length."""
    if depth > MAX_DEPTH:
        yield "…"
    elif isinstance(value, _StandIn):
        yield from _object_parts(value, depth)
    elif isinstance(value, dict):
        yield from _joined("{", (_entry(k, v, depth) for k, v in value.items()), "}")
    elif isinstance(value, list | tuple | set | frozenset):
        begin, end = "[]" if isinstance(value, list) else "()" if type(value) is tuple else "{}"
        yield from _joined(begin, (_parts(each, depth + 1) for each in value), end)
    elif isinstance(value, type):
        yield value.__name__
    elif isinstance(value, bytes | bytearray) and (len(value) > 64 or value[:1] == pickle.PROTO):
        yield f"<{len(value):,} bytes>"  # which may be a pickle with secrets
    else:
        yield repr(plain_text(value, 20_000) if isinstance(value, str) else value)


def _object_parts(value: _StandIn, depth: int) -> Iterator[str]:
    package, name = value.module.partition(".")[0], type(value).__name__
    if text := _well_known(package, name, value):
        yield text
    elif package in _OPAQUE or _SECRET_CLASS.search(name):
        yield f"<{name.lstrip('_')}>"
    else:
        values, fields = _contents(value)
        shown = package in _HARMLESS
        unnamed = (_parts(each, depth + 1) if shown else [HIDDEN] for each in values)
        named = (
            chain([f"{k}="], _field(k, v, depth)) if isinstance(k, str) else _entry(k, v, depth)
            for k, v in fields
        )
        yield from _joined(f"{name}(", chain(unnamed, named), ")")


def _contents(value: _StandIn) -> tuple[tuple[Any, ...], list[tuple[Any, Any]]]:
    """The values of an object's fields that have no names, and the others with their names."""
    values = value.arguments
    match value.state:
        case {"__dict__": dict(fields), "__pydantic_extra__": extra}:
            fields = fields | (extra or {})
        case dict(fields):
            pass
        case tuple((dict() | None as own, dict(slots))):
            fields = (own or {}) | slots
        case list(state) | tuple(state):  # as of a frozen dataclass with slots
            values, fields = (*values, *state), {}
        case _:
            fields = {}
    if len(values) == len(value.field_names):
        return (), [*zip(value.field_names, values, strict=True), *fields.items()]
    return values, [*fields.items()]


def _well_known(package: str, name: str, value: _StandIn) -> str:
    """The text of a common value whose pickle people cannot read; otherwise ""."""
    match package, name, value.arguments:
        case "raycons", "File", _:
            return f"File({masked(value.state['path'])!r})"
        case "uuid", "UUID", _:
            return str(uuid.UUID(int=value.state["int"]))
        case "datetime", "timedelta", (int(), int(), int()):
            return str(datetime.timedelta(*value.arguments))
        case "datetime", "date" | "time" | "datetime", (bytes(state), *zone):
            return " ".join([str(getattr(datetime, name)(state)), *map(_zone_name, zone)])
        case "pandas", "_unpickle_timestamp", (int(ticks), _, zone, 7 | 8 | 9 | 10 as unit):
            since = datetime.timedelta(microseconds=ticks * 10**6 // 1000 ** (unit - 7))
            return f"{datetime.datetime(1970, 1, 1) + since}{' UTC' if zone else ''}"
        case "numpy", "scalar", (kind, data) if code := _NUMPY_FORMATS.get(kind.arguments[0]):
            return repr(struct.unpack(f"<{code}", data)[0])
    return "<numpy value>" if package == "numpy" else ""


def _zone_name(zone: _StandIn) -> str:
    match zone.arguments:
        case (str(key), *_):
            return key
        case (_StandIn(module="datetime") as offset, *_):
            return str(datetime.timezone(datetime.timedelta(*offset.arguments)))
    return type(zone).__name__.lstrip("_")


def _field(name: Any, value: Any, depth: int) -> Iterable[str]:
    return [HIDDEN] if is_secret(name) else _parts(value, depth + 1)


def _entry(key: Any, value: Any, depth: int) -> Iterable[str]:
    return chain(_parts(key, depth + 1), [": "], _field(key, value, depth))


def _joined(begin: str, members: Iterable[Iterable[str]], end: str) -> Iterator[str]:
    yield begin
    for number, parts in enumerate(members):
        if number:
            yield ", "
        yield from parts
    yield end
