"""Finds the variables, attributes and items that a function writes when it runs.

These are counters, caches and models that the first call loads. Their values depend on what the
program has called before, so they are no part of a fingerprint.
"""

import inspect
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property, partialmethod
from numbers import Number
from types import CellType, CodeType, FunctionType
from typing import Any

from raycons.runtime.user_code.imports import absolute_names
from raycons.runtime.user_code.instructions import ANY_ATTRIBUTE, Mutation, Path, analyze_code
from raycons.runtime.user_code.program import is_user_class

METHODS = (FunctionType, staticmethod, classmethod, property, cached_property, partialmethod)

_ALL = object()  # stands for every key of a container
_PARSERS = frozenset({"parse_args", "parse_known_args"})  # argparse fills their `namespace=`


class SideEffects:
    """The variables, attributes and items that the code writes."""

    def __init__(self) -> None:
        # By the id of their holder, which stays alive so that no other object gets it.
        self._written: dict[tuple[int, object], object] = {}
        self._methods: dict[tuple[int, str], object] = {}  # that were added, likewise
        self._aliased: set[str] = set()  # attributes that it assigns in objects that are unknown
        self._passed: dict[int, object] = {}  # the objects that it uses as a whole, by their ids

    def __bool__(self) -> bool:
        return bool(self._written)

    def has(self, holder: object, key: object = _ALL) -> bool:
        """Whether the code writes this item or attribute; without a key, any of them."""
        return (id(holder), key) in self._written

    def has_by_alias(self, holder: object, name: str) -> bool:
        """Whether the code passes this object on, and assigns such an attribute in some object."""
        return id(holder) in self._passed and not self._aliased.isdisjoint((name, ANY_ATTRIBUTE))

    def changes(self, container: object) -> bool:
        """Whether the code changes any content of this container."""
        is_container = issubclass(type(container), dict | list | set | deque)
        return is_container and any(holder is container for holder in self._written.values())

    def without(self, holder: object, items: Mapping[Any, Any]) -> dict[Any, Any]:
        """The items or attributes of `holder` that the code does not write."""
        return {key: value for key, value in items.items() if not self.has(holder, key)}

    def add_function(self, function: FunctionType) -> None:
        """Note what a function writes outside itself."""
        found, cells = analyze_code(function.__code__), closure_cells(function)
        for write in found.writes:
            name = write.path[0]
            if name in cells:
                self._add(write, cells[name], _ALL, cell_value(cells[name]))
            elif name in found.globals:
                self._add(write, function.__globals__, name, function.__globals__.get(name))
        for path in found.reads:
            if path[0] in cells:
                self._add_call(cell_value(cells[path[0]]), path[1:])
            elif path[0] in found.globals:
                self._add_call(function.__globals__.get(path[0]), path[1:])

    def add_code(self, code: CodeType, outer: dict[str, Any], inner: Mapping[str, Any]) -> None:
        """Note what code writes that runs with these global and local variables."""
        found, variables = analyze_code(code), variables_of(code, outer, inner)
        for write in (*found.writes, *found.indirect_writes):
            name = write.path[0]
            self._add(write, outer if name in found.globals else None, name, variables.get(name))
            if write.is_assignment and name not in ("self", "cls", *variables):
                self._aliased.update(write.path[1:] if len(write.path) == 2 else ())
        if found.attributes & _PARSERS and "namespace" in _keywords(code):
            self._aliased.add(ANY_ATTRIBUTE)
        self._passed.update((id(each), each) for each in values_read(code, variables))
        for path in found.reads:
            self._add_call(variables.get(path[0]), path[1:])

    def add_method(self, owner: Any, name: str) -> None:
        """Note what a call of this method writes in its object, also through other methods."""
        if (id(owner), name) in self._methods:
            return
        self._methods[id(owner), name] = owner
        names = [name]
        for each in names:  # the loop appends to it
            member = inspect.getattr_static(owner, each, None)
            first = _class_of(owner) if isinstance(member, classmethod) else owner
            for function in functions_of(member):
                code = getattr(inspect.unwrap(function), "__code__", function.__code__)
                found = analyze_code(code)
                names += sorted(found.attributes - {*names})
                for write in found.writes:
                    if len(write.path) > 1 and write.path[:1] == code.co_varnames[:1]:
                        self._add(write, None, None, first)
                for path in found.reads:
                    if len(path) > 2 and path[:1] == code.co_varnames[:1]:
                        self._add_call(first, path[1:])

    def _add_call(self, value: Any, attributes: Path) -> None:
        """Note what `value.a.b` writes, if it leads to a method of the program."""
        for name in attributes:
            member = inspect.getattr_static(value, name, None)
            if issubclass(type(member), METHODS) and is_user_class(_class_of(value)):
                self.add_method(value, name)
            value = member

    def _add(self, write: Mutation, holder: Any, key: object, value: Any) -> None:
        for attribute in write.path[1:]:
            holder, key, value = value, attribute, inspect.getattr_static(value, attribute, None)
        if write.is_assignment:
            # After `model = model.cuda()`, the model still decides the results.
            if holder is not None and (not write.is_update or isinstance(value, Number | None)):
                self._written[id(holder), key] = holder
        elif isinstance(value, dict | list | set | deque):
            has_key = isinstance(value, dict) and write.key is not None
            self._written[id(value), write.key if has_key else _ALL] = value


class PastWrites(SideEffects):
    """What code may have written so far. After `self.pool = None`, there would be no pool."""

    def _add(self, write: Mutation, holder: Any, key: object, value: Any) -> None:
        present = value
        for attribute in write.path[1:]:
            present = inspect.getattr_static(present, attribute, None)
        is_slot = inspect.ismemberdescriptor(present)
        if is_slot or all(
            type(each) is type(present) and each == present for each in write.constant
        ):
            super()._add(write, holder, key, value)


def variables_of(code: CodeType, outer: dict[str, Any], inner: Mapping[str, Any]) -> dict[str, Any]:
    """The values of the names in code: global, local, and imported if the module is loaded."""
    found = analyze_code(code)
    variables = {name: outer[name] for name in found.globals if name in outer}
    for name in sorted(absolute_names(found.imports, outer.get("__package__"))):
        package, _, last = name.rpartition(".")
        first = name.partition(".")[0]
        variables.setdefault(first, sys.modules.get(first))
        variables.setdefault(last, inspect.getattr_static(sys.modules.get(package), last, None))
    return variables | dict(inner)


def values_read(code: CodeType, variables: Mapping[str, Any]) -> Iterator[Any]:
    """The value of each `a.b.c` in the code; None if it is unknown."""
    for path in analyze_code(code).reads:
        value = variables.get(path[0])
        for name in path[1:]:
            value = inspect.getattr_static(value, name, None)
        yield value


def _keywords(code: CodeType) -> list[object]:
    """The names of the keyword arguments in the code's calls, among other constants."""
    return [name for each in code.co_consts if type(each) is tuple for name in each]


def _class_of(value: Any) -> type:
    return value if issubclass(type(value), type) else type(value)


def functions_of(member: Any) -> list[FunctionType]:
    """The functions of a method or a property."""
    if not isinstance(member, METHODS):
        return []
    inner = [getattr(member, name, None) for name in ("__func__", "func", "fget", "fset")]
    return [each for each in (member, *inner) if isinstance(each, FunctionType)]


def closure_cells(function: FunctionType) -> dict[str, CellType]:
    """The closure of a function, by name."""
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def cell_value(cell: CellType) -> Any:
    """The value of a variable in a closure; None if it has none yet."""
    with suppress(ValueError):
        return cell.cell_contents
    return None
