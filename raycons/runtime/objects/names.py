"""Pickles that refer to enum members, the fields of records, and functions by name.

Pickle stores an enum member as its value, and a named tuple by position, so both change their
meaning when the program inserts a name. If the reader lacks a name, the value or position decides,
as it does for pickle. That is refused if it would turn one of the writer's names into another, and
from format 10 on, members refuse it altogether.

Members of 0.9.0 cannot load these pickles, so they begin with format 9 of the log.
"""

import contextlib
import copyreg
import dataclasses
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, Flag
from random import SystemRandom
from types import FunctionType, ModuleType
from typing import Any

from raycons.errors import BadArgument
from raycons.runtime.objects.classes import MissingClass, _named, current_table, key_of
from raycons.runtime.objects.determinism.substitutes import BOUND_FUNCTIONS, reduce_function
from raycons.runtime.objects.digests import ATOMS, digest_of
from raycons.runtime.serialization.pickles import reject_reference
from raycons.runtime.user_code.by_value import CODE, FUNCTIONS, PROTOCOL, CodePickler

_NEW_OBJECT = copyreg.__newobj__  # type: ignore[attr-defined]


class ValuePickler(CodePickler):
    """Pickles a value with the keys of its classes; with `by_name`, also with the other names."""

    def __init__(
        self,
        file: Any,
        by_value: Callable[[Any], bool],
        key_for: Callable[[type], str | None],
        *,
        by_name: bool,
    ) -> None:
        super().__init__(file, by_value)
        self._key_for = key_for
        self._by_name = by_name

    def reducer_for(self, part: Any) -> Callable[[Any], Any] | None:
        kind = type(part)
        if not issubclass(kind, CODE):
            reject_reference(part)
        if kind in BOUND_FUNCTIONS:
            return reduce_function
        if kind is SystemRandom:  # it has no state, which pickle takes for an error
            return lambda _: (SystemRandom, ())
        if self._by_name and issubclass(kind, Enum):
            return _member_reducer(kind)
        if self._by_name and (fields := _positional_fields(kind)):
            return _tuple_reducer(fields) if issubclass(kind, tuple) else _slots_reducer(fields)
        return super().reducer_for(part)

    def reduce_code(self, part: Any) -> Any:
        if isinstance(part, type) and (key := self._key_for(part)) is not None:
            return _named, (key,)
        return super().reduce_code(part)


def name_of(code: Any) -> str | None:
    """The key of a function or a module; None for a lambda or a closure.

    >>> name_of(inspect), name_of(ValuePickler.reduce_code), name_of(lambda: None)
    ('inspect:', 'raycons.runtime.objects.names:ValuePickler.reduce_code', None)
    """
    if isinstance(code, ModuleType):
        return f"{code.__name__}:"
    owner, _, name = getattr(code, "__qualname__", "").rpartition(".")
    return key_of(code) if name.isidentifier() and not owner.endswith("<locals>") else None


def find_function(key: str, names: Mapping[str, Any], classes: Mapping[str, type]) -> Any:
    """The function or module with this key, among the names or in one of the classes; or None."""
    owner, _, name = key.rpartition(".")
    if key in names or owner not in classes:
        return names.get(key)
    return method_of(classes[owner], name)


def method_of(kind: type, name: str) -> Any:
    """The function that a class has under this name, or None."""
    if name.startswith("__") and not name.endswith("__"):
        name = f"_{kind.__name__.lstrip('_')}{name}"
    found = inspect.getattr_static(kind, name, None)
    found = found.__func__ if isinstance(found, staticmethod | classmethod) else found
    return found if isinstance(found, FUNCTIONS) else None


def unwrapping(code: Any) -> Iterator[Any]:
    """A function, and then those that its decorators wrap."""
    yield code
    while isinstance(code, FUNCTIONS) and (code := getattr(code, "__wrapped__", None)) is not None:
        yield code


def settings_digest(code: Any) -> int:
    """A digest of a function's default arguments, and of the constants in its closure."""
    if type(code) is not FunctionType:
        return 0
    constants = []
    for cell in code.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is empty
            constants += [cell.cell_contents] * (type(cell.cell_contents) in ATOMS)
    return digest_of((code.__defaults__, code.__kwdefaults__, constants))


def _member_reducer(kind: type[Enum]) -> Callable[[Any], Any]:
    members: Mapping[Any, Any] = kind.__members__
    names = " ".join(members)

    def reduce(member: Any) -> Any:
        if isinstance(member, Flag) and (flags := [*filter(None, member)]) != [member]:
            # Not by the name of a combination, to which a later version may add flags.
            return _flags, (kind, flags, member.value & ~sum(each.value for each in flags))
        if members.get(member.name, kind) is not member:  # `_missing_` has made it
            return NotImplemented
        return _member, (kind, member.name, member.value, names)

    return reduce


def _positional_fields(kind: Any) -> tuple[str, ...]:
    """The fields of a named tuple, or of a frozen dataclass with slots; () for other classes."""
    if issubclass(kind, tuple):
        fields = getattr(kind, "_fields", ())
        return fields if type(fields) is tuple else ()
    if getattr(kind.__getstate__, "__module__", "") == dataclasses.__name__:
        return tuple(each.name for each in dataclasses.fields(kind))
    return ()


def _tuple_reducer(fields: tuple[str, ...]) -> Callable[[Any], Any]:
    def reduce(row: Any) -> Any:
        make, arguments, *rest = reduced = row.__reduce_ex__(PROTOCOL)
        is_usual = make is _NEW_OBJECT and len(arguments) == 1 + len(fields)
        return (_tuple, (fields, *arguments), *rest) if is_usual else reduced

    return reduce


def _slots_reducer(fields: tuple[str, ...]) -> Callable[[Any], Any]:
    def reduce(record: Any) -> Any:
        make, arguments, *rest = reduced = record.__reduce_ex__(PROTOCOL)
        is_usual = make is _NEW_OBJECT and type(record).__setstate__.__module__ == "dataclasses"
        return (make, arguments, (fields, rest[0]), None, None, _set_slots) if is_usual else reduced

    return reduce


def _matched(kind: type, old: Sequence[str], new: Sequence[str], values: Any) -> dict[str, Any]:
    """The values of the `old` fields under their `new` names."""
    named = {}
    for position, (name, value) in enumerate(zip(old, values, strict=True)):
        if name not in new:
            if position >= len(new) or new[position] in old:
                if not issubclass(kind, tuple):
                    current_table().note_renamed(kind, f"{kind.__name__}, which has lost {name}")
                    continue
                raise BadArgument(
                    f"the field {kind.__name__}.{name} is gone, and no new field has its position: "
                    "keep it in this version"
                )
            if not hasattr(kind, name):
                gone, taken = f"{kind.__name__}.{name}", f"{kind.__name__}.{new[position]}"
                _note_taken(kind, gone, taken, f"{name} = property(lambda it: it.{new[position]})")
            name = new[position]
        named[name] = value
    return named


def _note_taken(value: object, gone: str, taken: str, alias: str) -> None:
    if current_table().is_strict:
        raise BadArgument(
            f"{gone} is gone, and would become {taken}: keep it, or if this is a rename, add the "
            f"alias `{alias}`"
        )
    current_table().note_renamed(value, f"{gone}, which is now taken for {taken}")


# Stored pickles have the names of the following functions.


def _function(key: str, depth: int = 0) -> Any:
    found = current_table().lookup(key)
    if found is None:
        raise MissingClass(f"there is no function {key}")
    return [*unwrapping(found)][: depth + 1][-1]


def _imported(key: str) -> type | None:
    return current_table().find_imported(key)


def _member(kind: Any, name: str, value: Any, names: str) -> Any:
    if not issubclass(kind, Enum):  # it stands in for a class that is gone
        member = kind.__new__(kind)
        vars(member).update(name=name, value=value)
        return member
    if name in kind.__members__:
        return kind[name]
    gone, remedy = f"{kind.__name__}.{name}", f"keep {name} as an alias of another member"
    try:
        member = kind(value)
    except ValueError:
        raise BadArgument(f"{gone} is gone, and so is its value: {remedy}") from None
    if member.name in names.split():
        raise BadArgument(f"{gone} is gone, and its value now means {member.name}: {remedy}")
    _note_taken(member, gone, member.name, f"{name} = {member.name}")
    return member


def _flags(kind: type[Flag], flags: list[Flag], unnamed: int) -> Flag:
    for each in flags:
        unnamed |= each.value
    return kind(unnamed)


def _tuple(fields: tuple[str, ...], kind: Any, *values: Any) -> Any:
    present = getattr(kind, "_fields", None)
    if present == fields:
        return kind.__new__(kind, *values)
    if present is None:  # it has become a dataclass, for example
        return kind(**dict(zip(fields, values, strict=True)))
    return kind.__new__(kind, **_matched(kind, fields, present, values))


def _set_slots(record: Any, state: tuple[tuple[str, ...], list[Any]]) -> None:
    kind, (fields, values) = type(record), state
    present = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    named = _matched(kind, fields, [each.name for each in present] or fields, values)
    for each in present:
        if each.name not in named and each.default is not dataclasses.MISSING:
            named[each.name] = each.default
    for name, value in named.items():
        object.__setattr__(record, name, value)
