"""The values that a node can send and store: checks, copies and formats them.

A copy shares the parts that cannot change, so a simulation never has to serialize anything.

>>> log = [(1, "a"), (2, ["b"])]
>>> [old is new for old, new in zip(log, copy_value(log))]
[True, False]
"""

import dataclasses
import reprlib
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Any

from raycons.lab.nodes.mistakes import NodeError, without_addresses
from raycons.lab.nodes.request import Request

SCALARS = frozenset({type(None), bool, int, float, str, bytes})
MUTABLE: dict[type, type] = {list: list, set: set, dict: dict}  # the journal adds its subclasses
MAX_REMEMBERED = 2000

_IMMUTABLE = frozenset({tuple, frozenset, Request})
_ALTERNATIVES: dict[type, str] = {
    defaultdict: "Use a dict, and write d.setdefault(key, []).append(item).",
    Counter: "Use a dict, and write d[key] = d.get(key, 0) + 1.",
    OrderedDict: "Use a dict, which also keeps its order.",
    deque: "Use a list, and write pop(0) for popleft().",
    bytearray: "Use bytes.",
}
_frozen: dict[int, object] = {}  # recently checked values by id, which the reference keeps unique


def are_frozen(values: Iterable[Any]) -> bool:
    """Whether no part of these values can change. If so, they are also valid. Raises NodeError."""
    for value in values:
        kind = type(value)
        if kind is int:
            if not -0x8000_0000_0000_0000 <= value <= 0xFFFF_FFFF_FFFF_FFFF:
                raise NodeError("cannot send or store an integer of more than 64 bits")
        elif kind not in SCALARS and id(value) not in _frozen:
            if kind in MUTABLE or not are_frozen(value if kind in _IMMUTABLE else _parts(value)):
                return False
            if len(_frozen) > MAX_REMEMBERED:
                _frozen.clear()
            _frozen[id(value)] = value
    return True


def copy_value(value: Any) -> Any:
    """Return an equal value that shares nothing mutable. Raises NodeError if it is unsupported."""
    if type(value) not in MUTABLE and are_frozen((value,)):
        return value
    try:
        return rebuild(value, copy_value)
    except RecursionError:
        raise NodeError("cannot send or store a value that contains itself") from None


def rebuild(value: Any, convert: Callable[[Any], Any]) -> Any:
    """Copy a container or record, and convert its parts, unless they are all frozen."""
    plain = MUTABLE.get(type(value))
    if plain is list:
        return list(value if are_frozen(value) else map(convert, value))
    if plain or type(value) is frozenset:
        if not are_frozen(value):
            raise NodeError("cannot send or store a key or a set's item that has mutable parts")
        if plain is not dict:
            return (plain or frozenset)(iter(value))
        if are_frozen(value.values()):
            return dict(value)
        return {key: convert(item) for key, item in value.items()}
    if isinstance(value, tuple):
        return tuple.__new__(type(value), map(convert, value))
    return make_dataclass(type(value), rebuild(attributes_of(value), convert))


def is_record_class(kind: Any) -> bool:
    """Whether this is an enum, a named tuple, or a frozen dataclass that compares by value."""
    if issubclass(kind, Enum) or (issubclass(kind, tuple) and hasattr(kind, "_fields")):
        return True
    options = getattr(kind, "__dataclass_params__", None)
    return options is not None and options.frozen and kind.__eq__ is not object.__eq__


def attributes_of(record: Any) -> dict[str, Any]:
    """The fields of a dataclass, and whatever its `__post_init__` has added."""
    fields = {field.name: getattr(record, field.name) for field in dataclasses.fields(record)}
    return fields | getattr(record, "__dict__", {})


def make_dataclass(kind: type, attributes: Mapping[str, Any]) -> Any:
    """Create an instance without running its constructor again."""
    record: object = object.__new__(kind)
    for name, value in attributes.items():
        object.__setattr__(record, name, value)
    return record


def parts_of(value: Any) -> Iterable[Any]:
    """The items of a container or record, without keys. An unsupported value has none."""
    if isinstance(value, list | tuple | dict):
        return value.values() if isinstance(value, dict) else value
    return _parts(value) if is_record_class(type(value)) else ()


def _alternative(kind: type) -> str:
    """What to write instead of a value of an unsupported type."""
    if dataclasses.is_dataclass(kind):
        return (
            "Declare it with @dataclass(frozen=True), so that it cannot change and compares by "
            "value, and write x = dataclasses.replace(x, field=value). Or use a dict."
        )
    if hasattr(kind, "tolist"):
        return "Convert it to plain Python with .tolist()."
    return _ALTERNATIVES.get(kind) or (
        "Use None, bool, int, float, str, bytes, enums, and plain tuples, lists, sets, dicts, "
        "named tuples and frozen dataclasses of these."
    )


def _parts(record: Any) -> Iterable[Any]:
    if not is_record_class(kind := type(record)):
        raise NodeError(
            f"cannot send or store a value of type {kind.__name__}. {_alternative(kind)}"
        )
    if isinstance(record, Enum):
        return ()
    return record if isinstance(record, tuple) else attributes_of(record).values()


def are_equal(one: Any, other: Any) -> bool:
    """Like `==`, except that NaN equals itself."""
    return bool(one == other) or (
        "nan" in (text := format_value(one)) and text == format_value(other)
    )


def format_call(name: str, fields: Iterable[tuple[str, Any]]) -> str:
    """A name with its keyword arguments."""
    return f"{name}({', '.join(f'{field}={format_value(value)}' for field, value in fields)})"


@reprlib.recursive_repr()
def format_value(value: Any) -> str:
    """Like `repr`, but with short requests, and with sets in the same order in every process.

    >>> format_value([(1, Request(7, "put", "x", "a")), {"m2", "m1"}])
    "[(1, put#7(x, 'a')), {'m1', 'm2'}]"
    """
    match value:
        case Enum(name=str(name)):
            return f"{type(value).__name__}.{name}"
        case Request(number, op, key, written):
            return f"{op}#{number}({key}{'' if written is None else f', {written!r}'})"
        case dict():
            pairs = (f"{format_value(key)}: {format_value(item)}" for key, item in value.items())
            return f"{{{', '.join(pairs)}}}"
        case set() | frozenset():
            return f"{{{', '.join(sorted(map(format_value, value)))}}}" if value else "set()"
        case list():
            return f"[{', '.join(map(format_value, value))}]"
        case tuple() if fields := getattr(value, "_fields", ()):
            return format_call(type(value).__name__, zip(fields, value, strict=True))
        case tuple():
            return f"({', '.join(map(format_value, value))}{',' * (len(value) == 1)})"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        names = (field.name for field in dataclasses.fields(value))
        return format_call(type(value).__name__, ((it, getattr(value, it, None)) for it in names))
    return repr(value) if type(value) in SCALARS else without_addresses(repr(value))
