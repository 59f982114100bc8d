"""What the code of a `Node` class reveals without running.

That code includes the user's helper classes and functions, but no libraries. A helper that is only
found at run time stays hidden, so a call that is observed always counts, too.
"""

import dis
import inspect
import os
import site
import sys
import sysconfig
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import date, datetime
from enum import EnumType
from functools import cached_property, partial, partialmethod
from itertools import islice
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from raycons.lab.nodes.node import Node

MAX_ITEMS = 100  # of a container that is searched for helpers

_LIBRARIES = tuple(
    folder + os.sep
    for folder in (
        sysconfig.get_path("stdlib"),
        site.getusersitepackages(),
        *site.getsitepackages(),
    )
)
_COUNTERS = ("time", "monotonic", "perf_counter", "process_time", "clock_gettime")
_CLOCKS = {getattr(time, name + unit, None) for name in _COUNTERS for unit in ("", "_ns")}
_CLOCKS |= {datetime.now, datetime.utcnow, datetime.today, date.today}


def class_attributes(kind: type) -> dict[str, Any]:
    """The values in the bodies of a class and its bases, without methods and special names."""
    attributes: dict[str, Any] = {}
    for base in kind.__mro__[-2::-1]:
        if base is not Node:
            attributes |= vars(base)
    return {
        name: value
        for name, value in attributes.items()
        if type(value) is not FunctionType and name[:2] != "__"
    }


def is_users(module: object, protocol: type[Node]) -> bool:
    """Whether the module with this name is no library, apart from the protocol's own package."""
    package = str(module).partition(".")[0]
    if package == "raycons" or package in sys.builtin_module_names:
        return False
    file = getattr(sys.modules.get(str(module)), "__file__", None) or ""
    packages = (str(kind.__module__).partition(".")[0] for kind in protocol.__mro__)
    return not file.startswith(_LIBRARIES) or package in packages


def refers_to(protocol: type[Node], method: str, *, helpers: bool = True) -> bool:
    """Whether the code refers to this method of `Node`."""
    program = _Program(protocol, helpers=helpers)
    codes = [code for code, _ in program.code]
    namesakes = [code for code in codes if code.co_name == method]
    if namesakes or method in dict(program.attributes):  # helpers may mean these
        codes = namesakes + [code for code, _ in _Program(protocol, helpers=False).code]
    return any(method in code.co_names for code in codes)


def announces(protocol: type[Node]) -> bool:
    """Whether the class announces roles, or has a helper that announces a leader."""
    if refers_to(protocol, "announce", helpers=False):
        return True
    return refers_to(protocol, "announce") and (
        mentions(protocol, "leader") or names_class(protocol, "leader")
    )


def assigns(protocol: type[Node], attribute: str) -> bool:
    """Whether the code assigns to an attribute with this name."""
    return any(
        each.opname == "STORE_ATTR" and each.argval == attribute
        for code, _ in _Program(protocol).code
        for each in dis.get_instructions(code)
    )


def mentions(protocol: type[Node], word: str) -> bool:
    """Whether the word occurs, in any case, in a constant that the code uses, or in its name."""
    program = _Program(protocol)
    values = [value for name, value in program.attributes if not name.startswith("__")]
    for code, function in program.code:
        values += [each for each in code.co_consts if each is not function.__doc__]
        variables = _variables(code, function)
        values += [*filter(str.isupper, code.co_names), *variables.values()]
        values += _loaded(code, variables)
    values += [inspect.getattr_static(each, word, None) for each in values]  # `roles.leader`
    values += [list(each) for each in values if isinstance(each, EnumType)]
    return any(word in str(v).lower() for v in values if isinstance(v, str | tuple | list | dict))


def names_class(protocol: type[Node], word: str) -> bool:
    """Whether the code reads `__name__`, and uses a class whose name is this word, in any case."""
    program = _Program(protocol)
    reads_name = any("__name__" in code.co_names for code, _ in program.code)
    return reads_name and any(kind.__name__.lower() == word for kind in program.classes)


def real_clock_remarks(protocol: type[Node]) -> list[str]:
    """A remark on the first function that reads the real clock, if there is one."""
    for code, function in _Program(protocol).code:
        for value in _loaded(code, _variables(code, function)):
            if isinstance(value, BuiltinFunctionType) and value in _CLOCKS:
                return [
                    f"{function.__name__} reads the real clock with {value.__name__}(), which "
                    "does not follow simulated time. That can hide bugs, so use self.now."
                ]
    return []


class _Program:
    """The methods of a class, and the user's code that they can reach.

    A helper's method counts only if some code names it, or calls `getattr`, because several
    protocols may use different parts of one helper. Without `helpers`, a function leads only to
    the functions of its own module.
    """

    def __init__(self, protocol: type[Node], *, helpers: bool = True) -> None:
        kinds = [kind for kind in protocol.__mro__ if kind not in (Node, object)]
        self.attributes = [each for kind in kinds for each in vars(kind).items()]
        self.code: list[tuple[CodeType, FunctionType]] = []
        self.classes: list[type] = []
        self._helpers = helpers
        self._protocol = protocol
        self._names: set[str] = set()  # that the code so far uses
        self._unused: list[tuple[str, Any]] = []  # the other attributes of helpers
        seen: dict[int, object] = {}
        attributes = self.attributes
        while values := [value for _, value in attributes]:
            for value in values:  # the list grows
                if id(value) not in seen:
                    seen[id(value)] = value
                    values += self._visit(value)
            attributes = [each for each in self._unused if self._is_used(each[0])]
            self._unused = [each for each in self._unused if not self._is_used(each[0])]
            self.attributes += attributes

    def _is_used(self, name: str) -> bool:
        return name in self._names or name[:2] == "__" or "getattr" in self._names

    def _visit(self, value: Any) -> Iterator[object]:
        """Note a value's code or attributes, and yield the values that it uses."""
        if isinstance(value, FunctionType):
            yield vars(value).get("__wrapped__")
            if is_users(value.__globals__.get("__name__"), self._protocol):
                yield from self._visit_function(value)
        elif isinstance(value, property):
            yield from (value.fget, value.fset)
        elif isinstance(value, MethodType | staticmethod | classmethod):
            yield from (value.__func__, getattr(value, "__self__", None))
        elif isinstance(value, partial | partialmethod | cached_property):
            yield value.func
        elif inspect.isroutine(value):
            yield getattr(value, "__wrapped__", None)
        elif self._helpers:
            yield from self._visit_helper(value)

    def _visit_function(self, function: FunctionType) -> Iterator[object]:
        yield from (function.__defaults__, function.__kwdefaults__)
        for code in (codes := [function.__code__]):  # the list grows
            codes += filter(inspect.iscode, code.co_consts)
            self.code.append((code, function))
            self._names.update(code.co_names)
            variables = _variables(code, function)
            if self._helpers:
                yield from list(variables.values())
                yield from _loaded(code, variables)
            else:
                functions = filter(inspect.isfunction, variables.values())
                yield from (it for it in functions if it.__module__ == function.__module__)

    def _visit_helper(self, value: Any) -> Iterator[object]:
        if isinstance(value, type):
            self.classes.append(value)
            if is_users(value.__module__, self._protocol) and not issubclass(value, Node):
                self._unused += [
                    it for it in vars(value).items() if not _is_generated(value, it[0])
                ]
                yield from value.__bases__
                if is_dataclass(value):
                    yield from (field.default_factory for field in fields(value))
            return
        if isinstance(value, list | tuple | dict):
            yield from islice(value.values() if isinstance(value, dict) else value, MAX_ITEMS)
        if is_users(type(value).__module__, self._protocol) and not isinstance(value, Node):
            yield type(value)
            if type(value).__dictoffset__:
                self._unused += vars(value).items()


def _is_generated(kind: type, name: str) -> bool:
    """Whether Python has added this to a record, where it spells out the names of the fields."""
    if is_dataclass(kind):
        return name[:2] == "__" and name not in ("__post_init__", "__call__")
    return issubclass(kind, tuple) and name[0] == "_"


def _variables(code: CodeType, function: FunctionType) -> dict[str, Any]:
    """The globals and the variables of enclosing functions that the code may use."""
    known = function.__globals__
    loads = (it for it in dis.get_instructions(code) if it.opname in ("LOAD_GLOBAL", "LOAD_NAME"))
    found = {it.argval: known[it.argval] for it in loads if it.argval in known}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


def _loaded(code: CodeType, variables: dict[str, Any]) -> Iterator[object]:
    """The values of names such as `time.monotonic`, as far as they are known."""
    value: object = None
    for instruction in dis.get_instructions(code):
        operation, name = instruction.opname, instruction.argval
        if operation in ("LOAD_ATTR", "LOAD_METHOD", "IMPORT_FROM"):
            value = getattr(value, name, None) if isinstance(value, ModuleType | type) else None
        elif operation == "IMPORT_NAME":
            value = sys.modules.get(name)
        elif operation == "STORE_FAST":
            variables[name], value = value, None
        else:
            is_name = operation.startswith(("LOAD_GLOBAL", "LOAD_DEREF", "LOAD_FAST"))
            value = variables.get(name) if is_name else None
        yield value
