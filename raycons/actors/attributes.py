"""The attributes in which a durable actor's object keeps its state.

Those in slots are stored like all others. Names that begin with an underscore are not stored: the
object creates such attributes in `__restore__`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dis import get_instructions
from inspect import getmembers, isfunction
from types import BuiltinFunctionType, MemberDescriptorType
from typing import Any

from raycons.errors import BadArgument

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
