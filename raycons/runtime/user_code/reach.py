"""Notes the parts of a program that a fingerprint passes: all that a function can reach."""

import inspect
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from types import CodeType, FunctionType
from typing import Any

from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.contents import is_instance
from raycons.runtime.user_code.fingerprint import Hasher
from raycons.runtime.user_code.imports import IMPORT_FUNCTIONS, absolute_names
from raycons.runtime.user_code.instructions import analyze_code, with_nested
from raycons.runtime.user_code.module_text import loaded_spec
from raycons.runtime.user_code.program import is_user_module
from raycons.runtime.user_code.side_effects import SideEffects, values_read, variables_of


@dataclass
class Reach:
    """What a function reaches of the modules that workers import, and what it writes."""

    written: SideEffects = field(default_factory=SideEffects)
    modules: set[str] = field(default_factory=set)
    variables: set[tuple[str, str]] = field(default_factory=set)  # each after its module
    functions: set[FunctionType] = field(default_factory=set)  # also of the main program
    classes: dict[int, type] = field(default_factory=dict)  # by id: a metaclass may have no hash
    imports: set[str] = field(default_factory=set)  # modules that count with their whole text
    attributes: set[str] = field(default_factory=set)  # that the functions which import name
    overloads: dict[FunctionType, Any] = field(default_factory=dict)  # of each `singledispatch`
    has_objects: bool = False  # behind an ObjectRef


class Tracer(Hasher):
    """Computes the same digests, and adds what it passes to a `Reach`."""

    def __init__(self, reach: Reach, written: SideEffects) -> None:
        super().__init__(written)
        self._reach = reach
        reach.written = written

    def enter(self, module: str, attributes: Iterable[str]) -> None:
        """Pass the variables of a module that have these names."""
        self.digest(self._used_part(sys.modules.get(module), frozenset(attributes)))

    def _function(self, function: FunctionType) -> Iterable[Any]:
        module, reach = function.__globals__.get("__name__", MAIN), self._reach
        if not self._add_module(module) and module != MAIN and module in sys.modules:
            if module == "functools" and is_user_module(inspect.getmodule(function)):
                reach.overloads[function] = vars(function).get("registry")
            return super()._function(function)  # of an installed package
        reach.functions.add(function)
        found = analyze_code(function.__code__)
        names = {*found.imports}
        if IMPORT_FUNCTIONS & (found.attributes | found.globals):
            names |= (strings := {*_strings(function.__code__)})
            relative = [each for each in strings if each.startswith(".")]
            names.update(name for each in strings for name in absolute_names(relative, each))
        if "getattr" in found.globals:  # it may choose any part of a module
            variables = variables_of(function.__code__, function.__globals__, {})
            read = values_read(function.__code__, variables)
            if modules := {each.__name__ for each in read if is_user_module(each)}:
                names |= modules
                reach.attributes.update(_strings(function.__code__))
        if names:
            reach.imports.update(absolute_names(names, function.__globals__.get("__package__")))
            reach.attributes.update(found.attributes, (each.rpartition(".")[2] for each in names))
        return super()._function(function)

    def _object(self, value: Any) -> Iterable[Any]:
        self._reach.has_objects |= is_instance(value, "ray", "ObjectRef")
        return super()._object(value)

    def _class(self, kind: type) -> Iterable[Any]:
        if self._add_module(kind.__module__):
            self._reach.classes[id(kind)] = kind
        return super()._class(kind)

    def _used_part(self, value: Any, attributes: frozenset[str]) -> Any:
        if is_user_module(value):
            self._add_module(value.__name__)
            if "__getattr__" in vars(value):  # it imports its parts on demand
                self._reach.imports.add(value.__name__)
        return super()._used_part(value, attributes)

    def _global(self, module: str, name: str, attributes: frozenset[str]) -> Any:
        self._add_variable(module, name)
        return super()._global(module, name, attributes)

    def _definition_parts(
        self, module: str, name: str, attributes: frozenset[str]
    ) -> Iterable[Any]:
        self._add_variable(module, name)
        return super()._definition_parts(module, name, attributes)

    def _add_variable(self, module: str, name: str) -> None:
        if self._add_module(module):
            self._reach.variables.add((module, name))

    def _add_module(self, name: str) -> bool:
        """Returns whether workers import it from its stored text."""
        if name == MAIN or loaded_spec(name) is None or not is_user_module(sys.modules[name]):
            return False
        self._reach.modules.add(name)
        return True


def _strings(code: CodeType) -> Iterator[str]:
    return (it for each in with_nested(code) for it in each.co_consts if isinstance(it, str))
