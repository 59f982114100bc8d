"""Stored bytes as text for people, whichever codec has written them.

A pickle is read with a stand-in for each class and function that it names, so nothing is imported
and no code of the writer runs. Text that looks like a password is hidden.
"""

import io
import json
import pickle
import re
import struct
from collections.abc import Iterable, Iterator
from typing import Any, ClassVar

import msgspec

HIDDEN = "***"
MAX_DEPTH = 8
MAX_DECODED_BYTES = 256 * 1024  # a longer pickle or JSON is described by its size
BYTES_PER_CHARACTER = 100  # and so is one that is far longer than its text may be

_SECRET = (
    r"(?:pass(?:word|wd|phrase)|(?<![a-z])(?:pass|pwd)|secret|token|authorization|credentials?"
    r"|(?:api|access|secret|private)[_-]?key)"
)
_ENVIRONMENT = r"(?<![a-z])(?:env|environ|environment|env_vars)"
_SECRET_NAME = re.compile(rf"(?:{_SECRET}|{_ENVIRONMENT})$", re.IGNORECASE)
_ENVIRONMENT_IN_TEXT = re.compile(
    rf"""({_ENVIRONMENT}["']?\s?[=:(]\s?)\{{.*""", re.IGNORECASE
)  # to the end of the line
_ASSIGNED = re.compile(
    rf"""({_SECRET}["']?\s?[=:]\s?)(b?"[^"\n]*"|b?'[^'\n]*'|(?:Bearer |Basic )?[^\s,;&)"']+)""",
    re.IGNORECASE,
)
_IN_URL = re.compile(r"""(://[^\s/:@]*:)(?!\d+/)[^\s"']{1,500}(?=@)""")
# Objects of these packages hold the cluster's secret, passwords of databases, or environments.
_OPAQUE = frozenset({"raycons", "ray", "os", "psycopg", "psycopg2", "sqlalchemy", "cloudpickle"})
_NUMPY_FORMATS = {"i8": "q", "i4": "i", "f8": "d", "f4": "f", "b1": "?"}


def without_passwords(text: str) -> str:
    """The text without the passwords in URLs, and without what is assigned to a secret's name.

    >>> without_passwords("postgresql://ada:hunter2@db/shop or host=db password=hunter2")
    'postgresql://ada:***@db/shop or host=db password=***'
    """
    text = _ENVIRONMENT_IN_TEXT.sub(rf"\1{HIDDEN}", text)
    return _ASSIGNED.sub(rf"\1{HIDDEN}", _IN_URL.sub(rf"\1{HIDDEN}", text))


def is_secret(name: object) -> bool:
    """Whether a key or a field of this name is likely to hold a password or an environment.

    >>> [is_secret(name) for name in ("db/password", b"DB_PASS", "compass", "jobs/42")]
    [True, True, False, False]
    """
    if isinstance(name, bytes):
        name = name[-100:].decode(errors="replace")
    return isinstance(name, str) and bool(_SECRET_NAME.search(name[-100:]))


def as_text(data: bytes, max_length: int) -> str:
    """The value that these bytes most likely stand for, cut off after `max_length` characters.

    >>> as_text(b"queued", 80), as_text(pickle.dumps({"page": 7}), 80)
    ('queued', "{'page': 7}")
    """
    text = ""
    for part in _parts_of(data, min(MAX_DECODED_BYTES, BYTES_PER_CHARACTER * max_length)):
        text += part
        if len(text) > max_length:
            break
    return plain_text(text, max_length)


def plain_text(text: str, max_length: int) -> str:
    """A text without its passwords, cut off after `max_length` characters."""
    # First hide, then cut: the end of a URL is what shows that it has a password.
    text = without_passwords(text[: max_length + 1000])
    return text if len(text) <= max_length else f"{text[:max_length]}…"


def shard_of(pickled: bytes) -> tuple[str, int, int] | None:
    """For a unit of `map_batches`: its file, its number there, and the shards of that file."""
    try:
        given = _Unpickler(io.BytesIO(pickled[:MAX_DECODED_BYTES])).load()
        file, number, total, *_ = given.arguments[0].arguments
        path = file.state["path"]
    except Exception:  # noqa: BLE001 - any client can store any pickle
        return None
    is_valid = isinstance(path, str) and type(number) is type(total) is int
    return (path, number, total) if is_valid else None


def _parts_of(data: bytes, max_bytes: int) -> Iterable[str]:
    is_short = len(data) <= max_bytes
    if len(data) > 2 and data[0] == pickle.PROTO[0] and 2 <= data[1] <= pickle.HIGHEST_PROTOCOL:
        try:
            if is_short:
                return [*_limited(_parts(_Unpickler(io.BytesIO(data)).load(), 0))]
        except Exception:  # noqa: BLE001 - a pickle may need what the stand-ins cannot do
            pass
        return [f"<a pickle of {len(data):,} bytes>"]
    try:
        text = data.decode()
    except UnicodeDecodeError:
        if not is_short:
            return [f"<{len(data):,} bytes>"]
        return _decoded(data, msgspec.msgpack.decode) or [f"<{len(data):,} bytes> {data[:64]!r}"]
    if text[:1] not in ("{", "["):
        return [text]
    return _decoded(data, json.loads) or [text] if is_short else [f"<{len(data):,} bytes of text>"]


def _decoded(data: bytes, decode: Any) -> list[str]:
    """The parts of the decoded value; none if it has another format."""
    try:
        return [*_limited(_parts(decode(data), 0))]
    except ValueError, RecursionError, msgspec.DecodeError:
        return []


def _limited(parts: Iterator[str]) -> Iterator[str]:
    """The first parts: a small pickle can repeat one list a billion times."""
    return (part for _, part in zip(range(5000), parts, strict=False))


class _StandIn:
    """Records how a pickle makes an object, instead of making it."""

    module: ClassVar[str]
    arguments: tuple[Any, ...]
    state: Any = None

    def __new__(cls, *arguments: Any, **_: Any) -> Any:
        # These make a class from its definition, and the pickle goes on to make objects of it.
        if cls.__name__ == "_class_named":
            return _stand_in("", arguments[0].rpartition(":")[2])
        if cls.__name__ in ("_make_skeleton_class", "_class_setstate"):
            return _stand_in("", arguments[1]) if isinstance(arguments[1], str) else arguments[0]
        made = super().__new__(cls)
        made.arguments = arguments
        return made

    def __call__(self, *_: Any) -> _StandIn:
        return self

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def __setitem__(self, key: Any, value: Any) -> None:
        self.state = self.state or {}
        self.state[key] = value

    def extend(self, items: Iterable[Any]) -> None:
        self.arguments += tuple(items)


def _stand_in(module: str, name: str) -> type[_StandIn]:
    return type(name, (_StandIn,), {"module": module})


class _Unpickler(pickle._Unpickler):
    """The one in Python: that in C allocates its memo up to any index that the data name."""

    def find_class(self, module: str, name: str) -> type[_StandIn]:
        return _stand_in(module, name)


def _parts(value: Any, depth: int) -> Iterator[str]:
    """The `repr` of a value in parts, so that the caller can stop at any length."""
    if depth > MAX_DEPTH:
        yield "…"
    elif isinstance(value, _StandIn):
        yield from _object_parts(value, depth)
    elif isinstance(value, dict):
        pairs = (
            (_chain(_parts(k, depth + 1), ": "), _field(k, v, depth)) for k, v in value.items()
        )
        yield from _joined("{", pairs, "}")
    elif isinstance(value, list | tuple | set | frozenset):
        begin, end = "[]" if isinstance(value, list) else "()" if type(value) is tuple else "{}"
        yield from _joined(begin, (((), _parts(each, depth + 1)) for each in value), end)
    elif isinstance(value, type):
        yield value.__name__
    elif isinstance(value, bytes | bytearray) and (len(value) > 64 or value[:1] == pickle.PROTO):
        yield f"<{len(value):,} bytes>"  # which may be a pickle with secrets
    else:
        yield repr(value[:20_000] if isinstance(value, str) else value)


def _object_parts(value: _StandIn, depth: int) -> Iterator[str]:
    package, name = value.module.partition(".")[0], type(value).__name__
    if package == "numpy":
        yield _numpy_text(value)
    elif package in _OPAQUE:
        yield f"<{name.lstrip('_')}>"
    else:
        # With slots, the state is a pair of the dictionary and the slots.
        states = value.state if isinstance(value.state, tuple) else (value.state,)
        fields = [each for state in states if isinstance(state, dict) for each in state.items()]
        unnamed = (((), _parts(each, depth + 1)) for each in value.arguments)
        named = (([f"{k if isinstance(k, str) else '…'}="], _field(k, v, depth)) for k, v in fields)
        yield from _joined(f"{name}(", (*unnamed, *named), ")")


def _numpy_text(value: _StandIn) -> str:
    if type(value).__name__ == "scalar":
        kind, data = value.arguments
        if code := _NUMPY_FORMATS.get(kind.arguments[0]):
            return repr(struct.unpack(f"<{code}", data)[0])
    return "<numpy value>"


def _field(name: Any, value: Any, depth: int) -> Iterable[str]:
    return [HIDDEN] if is_secret(name) else _parts(value, depth + 1)


def _chain(parts: Iterable[str], last: str) -> Iterator[str]:
    yield from parts
    yield last


def _joined(
    begin: str, members: Iterable[tuple[Iterable[str], Iterable[str]]], end: str
) -> Iterator[str]:
    """Each member is the parts of its label, and those of its value."""
    yield begin
    for number, (label, value) in enumerate(members):
        if number:
            yield ", "
        yield from label
        yield from value
    yield end
