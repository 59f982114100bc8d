"""The attributes in which a durable actor's object keeps its state.

Those in slots are stored like all others. Names that begin with an underscore are not stored: the
object creates such attributes in `__restore__`.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dis import get_instructions
from functools import cached_property
from inspect import getmembers, isfunction, unwrap
from types import BuiltinFunctionType, CodeType, MemberDescriptorType
from typing import Any

from raycons.errors import BadArgument

log = logging.getLogger(__name__)

_ABSENT = object()

# What pydantic's objects have besides their fields. The first releases did not store it.
_OF_PYDANTIC: dict[str, Callable[[], Any]] = {
    "__fields_set__": set,
    "__pydantic_fields_set__": set,
    "__pydantic_private__": dict,
    "__pydantic_extra__": lambda: None,
}


class ObjectAttributes:
    """The attributes of one object."""

    def __init__(self, of: Any) -> None:
        self._object = of
        self._slots: dict[str, Any] = {
            name: slot
            for cls in reversed(type(of).__mro__)
            for name, slot in vars(cls).items()
            if isinstance(slot, MemberDescriptorType) and (name[0] != "_" or _is_special(name))
        }
        self._restored: set[str] = set()  # the unstored attributes that `__restore__` creates
        self._may_hide = hasattr(type(of), "__getattr__")
        self._size = -1  # the number of attributes when `warn_of_lost_state` last looked
        self._has_warned = False

    def current(self) -> Mapping[str, Any]:
        """The attributes. Those that begin with an underscore do not count, unless `is_stored`."""
        fields: dict[str, Any] = getattr(self._object, "__dict__", {})
        if not self._slots:
            return fields
        fields = fields.copy()
        for name, slot in self._slots.items():
            try:
                value = slot.__get__(self._object)
            except AttributeError:  # the slot is empty
                continue
            fields[name] = value if name[0] != "_" else _without_private(value)
        return fields

    def has_place(self, name: str) -> bool:
        """Whether the object can have an attribute with this name."""
        return name in self._slots or hasattr(self._object, "__dict__")

    def put(self, name: str, value: Any) -> None:
        """Set an attribute, also if the object refuses assignments."""
        if name in self._slots:
            self._slots[name].__set__(self._object, value)
        elif hasattr(self._object, "__dict__"):
            vars(self._object)[name] = value
        else:
            raise BadArgument(
                f"{type(self._object).__name__} has no slot for the stored field {name!r}: keep it "
                "in the class, which may delete it in __upgrade__"
            )

    def add_missing(self) -> None:
        """Give the object what its class expects besides the fields."""
        for name in _OF_PYDANTIC.keys() & self._slots.keys() - self.current().keys():
            self.put(name, _OF_PYDANTIC[name]())

    def remove(self, name: str) -> None:
        """Delete an attribute."""
        if name in self._slots:
            self._slots[name].__delete__(self._object)
        else:
            del vars(self._object)[name]

    def is_stored(self, name: str) -> bool:
        """Whether an attribute with this name is stored."""
        return name[0] != "_" or name in self._slots

    def restore(self) -> None:
        """Have the object create the attributes that are not stored."""
        if hasattr(type(self._object), "__restore__"):  # the object may have any: `__getattr__`
            before = self._transient()
            self._object.__restore__()
            for name, value in self._transient().items():
                if value is not before.get(name, _ABSENT):
                    self._restored.add(name)

    def warn_of_lost_state(self) -> None:
        """Warn once if the object has an attribute that is neither stored nor restored."""
        size = len(getattr(self._object, "__dict__", ()))
        if size == self._size or self._has_warned:
            return
        self._size, kind = size, type(self._object)
        names = self._transient().keys() | _filled_private_slots(self._object)
        lost = sorted(
            name
            for name in names - self._restored
            if not (_is_special(name) or isinstance(getattr(kind, name, None), cached_property))
            and name not in self._names_in_restore
        )
        if lost:
            self._has_warned = True
            log.warning(
                "event=not-stored class=%s attributes=%s reason=names that begin with an "
                "underscore are lost at a restart; rename them, or create them in __restore__",
                kind.__name__,
                ",".join(lost),
            )

    @cached_property
    def _names_in_restore(self) -> set[str]:
        """The names in `__restore__` and the methods that it calls.

        It may assign the same object as `__init__`, such as None, which `restore` cannot see.
        """
        names: set[str] = set()
        codes = _code_of(type(self._object), "__restore__")
        for code in codes:  # the loop appends to it
            codes += [each for each in code.co_consts if isinstance(each, CodeType)]
            for name in {*code.co_names, *(c for c in code.co_consts if type(c) is str)} - names:
                names.add(name)
                codes += _code_of(type(self._object), name)
        return names

    def check_not_hidden(self) -> None:
        """Raise BadArgument if `__getattr__` finds a public attribute in an unstored one.

        torch's modules keep their parameters in this way.
        """
        if not self._may_hide:
            return
        kind = type(self._object)
        for place, held in self._transient().items():
            name = next(iter(held), None) if isinstance(held, Mapping) else None
            if isinstance(name, str) and name.isidentifier() and place not in self._restored:
                if name[0] != "_" and self._lookup(name) is held[name]:
                    raise BadArgument(
                        f"{kind.__name__} keeps its attribute {name!r} in {place}, which is not "
                        "stored, because its name begins with an underscore: have the actor keep "
                        f"such an object in a field, or create {place} in __restore__"
                    )

    def _lookup(self, name: str) -> Any:
        try:
            return getattr(self._object, name, _ABSENT)
        except Exception:  # noqa: BLE001  many a `__getattr__` raises KeyError
            return _ABSENT

    def _transient(self) -> dict[str, Any]:
        fields: dict[str, Any] = getattr(self._object, "__dict__", {})
        return {name: value for name, value in fields.items() if name[0] == "_"}


def builtin_base(kind: type) -> type | None:
    """The base that keeps its contents outside of all attributes, such as `dict`."""
    for base in kind.__mro__[:-1]:
        if isinstance(vars(base).get("__new__"), BuiltinFunctionType):
            return base
    return None


def _code_of(kind: type, method: str) -> list[CodeType]:
    """The code of a method, and of those that it overrides."""
    functions = filter(isfunction, (vars(cls).get(method) for cls in kind.__mro__))
    return [each.__code__ for each in map(unwrap, functions) if isfunction(each)]


def _filled_private_slots(of: Any) -> set[str]:
    names = set()
    for cls in type(of).__mro__:
        for name, slot in vars(cls).items():
            if name[0] == "_" and isinstance(slot, MemberDescriptorType):
                with suppress(AttributeError):  # the slot is empty
                    slot.__get__(of)
                    names.add(name)
    return names


def _is_special(name: str) -> bool:
    return name.startswith("__") and name.endswith("__")


def assigned_globals(kind: type) -> list[str]:
    """The variables outside of the object to which methods assign, but for private ones."""
    codes = [function.__code__ for _, function in getmembers(kind, isfunction)]
    names = (
        step.argval
        for code in codes
        for step in get_instructions(code)
        if step.opname == "STORE_GLOBAL"
        or (step.opname == "STORE_DEREF" and step.argval in code.co_freevars)
    )
    return sorted({name for name in names if name[0] != "_"})


def _without_private(value: Any) -> Any:
    """The value of a slot; pydantic keeps attributes that begin with an underscore in one."""
    if type(value) is not dict:
        return value
    return {name: part for name, part in value.items() if str(name)[:1] != "_"}
