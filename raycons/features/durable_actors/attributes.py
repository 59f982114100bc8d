"""The attributes in which a durable actor's object keeps its state.

All are stored, also those in slots, except for the private ones that `__restore__` creates.
"""

import datetime
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dis import Instruction, get_instructions
from inspect import getmembers, iscoroutinefunction, isfunction, unwrap
from itertools import pairwise
from numbers import Number
from types import BuiltinFunctionType, CodeType, MemberDescriptorType, NoneType
from typing import Any

from raycons.errors import BadArgument
from raycons.runtime.serialization.origins import is_user_file

_ABSENT = object()
_TIMES = datetime.date, datetime.timedelta
_DATA = NoneType, Number, str, bytes, *_TIMES, list, tuple, dict, set, frozenset, deque
_LOOKUPS = ("LOAD_ATTR", "LOAD_SUPER_ATTR")  # the lowest bit of their argument marks a call

_PYDANTIC_PRIVATE = "__pydantic_private__"  # the slot with a model's private attributes
# What pydantic's objects have besides their fields. The first releases did not store it.
_OF_PYDANTIC: dict[str, Callable[[], Any]] = {
    "__fields_set__": set,
    "__pydantic_fields_set__": set,
    _PYDANTIC_PRIVATE: dict,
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
            if isinstance(slot, MemberDescriptorType)
        }
        # Bytecode shows what `restore` cannot see: an assignment in a branch that has not run yet,
        # or of the object that `__init__` has assigned, such as None.
        self.restored, self._optional, self._updated = _assigned_in_restore(type(of))

    def current(self) -> Mapping[str, Any]:
        """The attributes to store."""
        fields = self._without_restored(self._all())
        if private := fields.get(_PYDANTIC_PRIVATE):
            fields[_PYDANTIC_PRIVATE] = self._without_restored(private)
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
        if name in self._slots:
            self._slots[name].__delete__(self._object)
        else:
            del vars(self._object)[name]

    def restore(self) -> None:
        """Have the object create the attributes that are not stored."""
        if hasattr(type(self._object), "__restore__"):  # the object may have any: `__getattr__`
            before = self._private()
            self._object.__restore__()
            for name, value in self._private().items():
                old = before.get(name, _ABSENT)
                is_state = name in self._optional and old is not None and isinstance(old, _DATA)
                if value is not old and (old is _ABSENT or not (is_state or name in self._updated)):
                    self.restored.add(name)

    def _all(self) -> dict[str, Any]:
        fields: dict[str, Any] = dict(getattr(self._object, "__dict__", ()))
        for name, slot in self._slots.items():
            with suppress(AttributeError):  # the slot is empty
                fields[name] = slot.__get__(self._object)
        return fields

    def _private(self) -> dict[str, Any]:
        """Of the object and of its classes."""
        fields = self._all()
        classes = map(vars, reversed(type(self._object).__mro__))
        spaces = [*classes, fields, fields.get(_PYDANTIC_PRIVATE) or {}]
        return {name: each[name] for each in spaces for name in each if _is_private(name)}

    def _without_restored(self, fields: dict[str, Any]) -> dict[str, Any]:
        """A branch of `__restore__` may open a connection, but it may also reset a counter."""
        return {
            name: value
            for name, value in fields.items()
            if name not in self.restored
            and (name not in self._optional or isinstance(value, _DATA))
        }


def restore_advice(name: str) -> str:
    """The remedy for an attribute that cannot be stored."""
    private = name if name[0] == "_" else f"_{name}"
    return f"if it need not outlive the process, create it in __restore__, as self.{private}"


def builtin_base(kind: type) -> type | None:
    """The base that keeps its contents outside of all attributes, such as `dict`."""
    for base in kind.__mro__[:-1]:
        if isinstance(vars(base).get("__new__"), BuiltinFunctionType):
            return base
    return None


def assigned_globals(kind: type) -> list[str]:
    """The public variables outside of the object that methods assign, and `__restore__` doesn't."""
    methods = {name: unwrap(function) for name, function in getmembers(kind, isfunction)}
    # Not the wrappers of decorators, whose variables are caches or statistics.
    codes = [it.__code__ for name, it in methods.items() if isfunction(it) and it.__name__ == name]
    assigned = {name for it in codes if is_user_file(it.co_filename) for name in _globals(it)}
    restored = {name for code, _ in _restoring_code(kind) for name in _globals(code)}
    return sorted(name for name in assigned - restored if name[0] != "_")


def _globals(code: CodeType) -> Iterator[str]:
    for step in get_instructions(code):
        if step.opname == "STORE_GLOBAL" or (
            step.opname == "STORE_DEREF" and step.argval in code.co_freevars
        ):
            yield step.argval


def _is_private(name: str) -> bool:
    return name[0] == "_" and not name.endswith("__")


def _assigned_in_restore(kind: type) -> tuple[set[str], set[str], set[str]]:
    """The private attributes that `__restore__` creates, may create, and updates, as by `+=`."""
    created, optional, updated = set[str](), set[str](), set[str]()
    for code, is_called in _restoring_code(kind):
        steps = [*_steps(code)]
        reads = {(it.argval, it.line_number) for it, *_ in steps if it.opname == "LOAD_ATTR"}
        for step, is_of_self, is_certain in steps:
            if step.opname == "STORE_ATTR" and _is_private(step.argval):
                if (step.argval, step.line_number) in reads:
                    updated.add(step.argval)
                elif is_of_self:
                    (created if is_called and is_certain else optional).add(step.argval)
    return created, optional, updated


def _restoring_code(kind: type) -> list[tuple[CodeType, bool]]:
    """That of `__restore__` and of the methods that it calls, and whether each always runs.

    This leaves out its threads and tasks.
    """
    calls, codes = [("__restore__", True)], []
    for name, is_called in calls:  # the loop appends to it
        for function in filter(isfunction, (vars(cls).get(name) for cls in kind.__mro__)):
            if isfunction(function := unwrap(function)) and not iscoroutinefunction(function):
                codes.append((function.__code__, is_called))
                for step, is_of_self, is_certain in _steps(function.__code__):
                    is_call = step.opname in _LOOKUPS and (step.arg or 0) & 1
                    call = step.argval, is_called and is_certain
                    if is_call and is_of_self and call not in calls:
                        calls.append(call)
    return codes


def _steps(code: CodeType) -> Iterator[tuple[Instruction, bool, bool]]:
    """The instructions of a method, whether each follows a load of `self`, and always runs."""
    branch_end = 0
    steps = (step for step in get_instructions(code) if step.opname != "EXTENDED_ARG")
    for before, step in pairwise(steps):
        loaded = before.argval[-1:] if type(before.argval) is tuple else (before.argval,)
        is_variable = "LOAD_FAST" in before.opname or before.opname == "LOAD_DEREF"
        yield step, is_variable and loaded == code.co_varnames[:1], step.offset >= branch_end
        skipped = len(code.co_code) if step.opname == "RETURN_VALUE" else step.jump_target
        branch_end = max(branch_end, skipped or 0)
