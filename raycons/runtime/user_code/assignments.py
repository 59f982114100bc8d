"""Finds the values that a program has assigned in its own modules, which an import would not give.

    import config
    config.THRESHOLD = arguments.threshold

Only what the function reaches counts, and nothing that it writes itself. A variable that its module
defines by a literal is compared with that. Any other one may differ in each process, as a lock
does. So it counts only if the program has a statement that writes it.
"""

import inspect
import sys
import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import PurePath
from traceback import walk_stack
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import MAIN, module_of
from raycons.runtime.user_code.imports import absolute_names, imported_modules
from raycons.runtime.user_code.instructions import ANY_ATTRIBUTE, analyze_code
from raycons.runtime.user_code.module_source import (
    definitions,
    literals,
    top_level_code,
    written_by_import,
)
from raycons.runtime.user_code.module_text import compiled, python_text
from raycons.runtime.user_code.program import is_user_class, is_user_module
from raycons.runtime.user_code.reach import Reach
from raycons.runtime.user_code.side_effects import (
    PastWrites,
    SideEffects,
    values_read,
    variables_of,
)

MAX_DEPTH = 3  # of attributes below a variable, and of calls below the running functions

_SCALARS = (int, float, complex, str, bytes, bool, type(None))


class Assignment(NamedTuple):
    """A value of the program for a variable of a module, or for an attribute below it."""

    module: str
    path: tuple[str, ...]
    value: Any

    @property
    def name(self) -> str:
        """As a program writes it."""
        return ".".join((self.module, *self.path))


class AssignmentFinder:
    """Compares this program's modules with their text."""

    def __init__(self, reach: Reach) -> None:
        self._reach = reach

    def find(self, edited: Collection[str]) -> list[Assignment]:
        """Those that the function reaches. The literals of `edited` modules prove nothing."""
        for function in self._reach.functions:  # also through their imports, and below items
            self._reach.written.add_code(function.__code__, function.__globals__, {})
        found: list[Assignment] = []
        variables = sorted(filter(self._may_count, self._reach.variables))
        for module, name in variables:
            value = vars(sys.modules[module])[name]
            if is_user_class(type(value)):  # a function may call it after an import in its body
                for method in ("__call__", *self._reach.attributes):
                    self._reach.written.add_method(value, method)
            if self._is_assigned(sys.modules[module], name, is_edited=module in edited):
                found.append(Assignment(module, (name,), value))
            else:
                found += self._attributes(Assignment(module, (name,), value))
        for kind in self._reach.classes.values():
            if not needs_definition(kind):
                found += self._of_class(kind, is_edited=kind.__module__ in edited)
        while derived := [*_derived(variables, found)]:
            found += derived
        return found

    def _may_count(self, variable: tuple[str, str]) -> bool:
        """Whether its value is no work of the function itself."""
        module, name, written = sys.modules[variable[0]], variable[1], self._reach.written
        if name.startswith("__") or name not in vars(module):
            return False
        if written.has(module, name) or written.has(vars(module)[name]):
            return False
        # The module may set a default at the first call, which `module.name = ...` replaces.
        return not written.has(vars(module), name) or self._program.has(module, name)

    def _is_assigned(self, module: ModuleType, name: str, *, is_edited: bool) -> bool:
        value, text = vars(module)[name], python_text(module.__spec__)
        if not text or _is_foreign(module, name):
            return bool(text)
        if name not in written_by_import(text) and not is_edited:
            if (name,) in literals(text):
                return self._differs(value, literals(text)[name,])
            if name not in getattr(compiled(text), "co_names", ()):
                is_module = issubclass(type(value), ModuleType)  # as those of a package
                return _is_plain(value) if b"import *" in text else not is_module
        return self._program.has(vars(module), name) or self._may_write(module, name, value)

    def _differs(self, value: Any, literal: Any) -> bool:
        if type(value) is not type(literal):
            return True
        if type(value) is dict:
            without = self._reach.written.without
            value, literal = without(value, value), without(value, literal)
        try:
            return bool(value != literal)
        except Exception:  # noqa: BLE001  it holds an array, for example
            return True

    def _attributes(self, outer: Assignment) -> Iterator[Assignment]:
        """What the program assigns inside an object."""
        holder = outer.value
        if len(outer.path) > MAX_DEPTH or issubclass(type(holder), type | ModuleType):
            return
        with suppress(AttributeError, TypeError):
            for name, value in self._reach.written.without(holder, _state(holder)).items():
                inner = Assignment(outer.module, (*outer.path, name), value)
                if self._is_written_by_program(holder, name, value):
                    yield inner
                else:
                    yield from self._attributes(inner)

    def _of_class(self, kind: type, *, is_edited: bool) -> Iterator[Assignment]:
        text = python_text(sys.modules[kind.__module__].__spec__)
        defined = {} if is_edited else literals(text)
        for name, value in self._reach.written.without(kind, vars(kind)).items():
            path = (*kind.__qualname__.split("."), name)
            if path in defined and type(value) in _SCALARS:  # an enum has replaced its literals
                is_assigned = self._differs(value, defined[path])
            else:
                is_assigned = self._is_written_by_program(kind, name, value)
            if is_assigned:
                yield Assignment(kind.__module__, path, value)

    def _is_written_by_program(self, holder: object, name: str, value: Any) -> bool:
        return self._may_write(holder, name, value) and not self._reach.written.has(value)

    def _may_write(self, holder: object, name: str, value: Any) -> bool:
        if self._program.has(holder, name) or self._program.changes(value):
            return True
        if name.startswith("__"):
            return False
        program, function = self._program, self._reach.written
        by_alias = program.has_by_alias(holder, name) and not function.has_by_alias(holder, name)
        return (by_alias or program.has(holder, ANY_ATTRIBUTE)) and _is_plain(value)

    @cached_property
    def _program(self) -> SideEffects:
        """What the running functions and a notebook's cells write, and the functions they name."""
        found, seen = PastWrites(), set[FunctionType]()
        waiting = [(*each, 0) for each in _running_code()]
        with suppress(Exception):  # somebody may be editing a module
            waiting += [(*each, {}, 0) for each in self._imports_of_program()]
        for code, outer, inner, depth in waiting:  # the loop appends to it
            with suppress(Exception):  # the program's objects may raise anything
                found.add_code(code, outer, inner)
                variables = variables_of(code, outer, inner)
                named = {*_named_functions(code, variables)} if depth < MAX_DEPTH else seen
                waiting += [(f.__code__, f.__globals__, {}, depth + 1) for f in named - seen]
                seen |= named
        return found

    def _imports_of_program(self) -> Iterator[tuple[CodeType, dict[str, Any]]]:
        """The code and variables of the own modules that the program imports, and no worker."""
        names = {
            name
            for code, outer, _ in _running_code()
            for name in absolute_names(analyze_code(code).imports, outer.get("__package__"))
            if name not in self._reach.modules and is_user_module(sys.modules.get(name))
        }
        of_workers = imported_modules(self._reach.modules | self._reach.imports) if names else {}
        for name in sorted(names - of_workers.keys()):
            module = sys.modules[name]
            yield top_level_code(python_text(module.__spec__)), vars(module)


def _state(holder: object) -> dict[str, Any]:
    """The attributes of an object, also in slots. Loads no proxy."""
    found = {}
    with suppress(AttributeError):
        found.update(object.__getattribute__(holder, "__dict__"))
    for kind in type(holder).__mro__:
        for name, member in vars(kind).items() if "__slots__" in vars(kind) else ():
            if inspect.ismemberdescriptor(member):
                with suppress(AttributeError):
                    found[name] = member.__get__(holder)
    return found


def _is_foreign(module: ModuleType, name: str) -> bool:
    """Whether this is code of the main program, or a registry to which other modules have added."""
    value = vars(module)[name]
    if type(value) in (dict, list):
        members = value.values() if type(value) is dict else value
        if not all(issubclass(type(each), FunctionType | type) for each in members):
            return False
        definition = definitions(module).get(name)
        listed = {*definition.attributes, *(n for _, n in definition.uses)} if definition else ()
        origins = {module_of(each) for each in members if each.__name__ not in listed}
        origins -= {module.__name__}
        return any(is_user_module(sys.modules.get(each)) for each in origins)
    return issubclass(type(value), FunctionType | type) and module_of(value) == MAIN


def _derived(variables: list[tuple[str, str]], found: list[Assignment]) -> Iterator[Assignment]:
    """The variables that an import has computed from those found, before or after their change."""
    changed = {(each.module, each.path[0]) for each in found}
    replaced = {(each.module, each.path[0]) for each in found if len(each.path) == 1}
    for module, name in variables:
        definition = definitions(sys.modules[module]).get(name)
        if definition is None or (module, name) in changed:
            continue
        sources = {*definition.uses}
        for origin, used in definition.uses:
            holder: Any = getattr(sys.modules.get(origin), "__dict__", {}).get(used)
            if type(holder) is ModuleType:
                sources.update((holder.__name__, each) for each in definition.attributes)
        value = vars(sys.modules[module])[name]
        is_alias = not definition.statements and bool(sources & replaced)
        if is_alias or (sources & changed and _is_plain(value)):
            yield Assignment(module, (name,), value)


def _is_plain(value: Any, depth: int = 0) -> bool:
    """Whether this is data, and no client or model, which each worker had better make itself."""
    if type(value) in (dict, list, tuple, set, frozenset) and depth < 10:
        parts = value.items() if type(value) is dict else value
        return all(_is_plain(each, depth + 1) for each in parts)
    return type(value) in _SCALARS or issubclass(type(value), PurePath)


def _running_code() -> Iterator[tuple[CodeType, dict[str, Any], Mapping[str, Any]]]:
    """The program's code that has led to this call, with its global and local variables."""
    frames = sys._current_frames()
    for thread in {threading.get_ident(), threading.main_thread().ident or 0} & frames.keys():
        for frame, _ in walk_stack(frames[thread]):
            if _is_of_program(frame.f_globals):
                yield frame.f_code, frame.f_globals, frame.f_locals
    main = vars(sys.modules[MAIN])
    cells = main.get("_ih")  # IPython's history
    for cell in cells if isinstance(cells, list) else ():
        if code := compiled(str(cell).encode(errors="replace")):
            yield code, main, {}


def _is_of_program(variables: Mapping[str, Any]) -> bool:
    return is_user_module(sys.modules.get(variables.get("__name__", "")))


def _named_functions(code: CodeType, variables: Mapping[str, Any]) -> Iterator[FunctionType]:
    for value in values_read(code, variables):
        if type(value) is FunctionType and _is_of_program(value.__globals__):
            yield value
