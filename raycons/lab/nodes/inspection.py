"""What the code of a `Node` class reveals without running."""

from __future__ import annotations

import dis
import inspect
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime
from enum import EnumType
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any

from raycons.lab.nodes.node import Node

_COUNTERS = ("time", "monotonic", "perf_counter", "process_time", "clock_gettime")
_CLOCKS = {getattr(time, name + unit, None) for name in _COUNTERS for unit in ("", "_ns")}
_CLOCKS |= {datetime.now, datetime.utcnow, datetime.today, date.today}


def refers_to(protocol: type[Node], method: str) -> bool:
    """Whether the class's code refers to this method of `Node`."""
    return any(method in code.co_names for code, _ in _code_of(protocol))


def mentions(protocol: type[Node], word: str) -> bool:
    """Whether the word occurs, in any case, in a constant that the class uses, or in its name."""
    values = [value for name, value in _attributes(protocol) if not name.startswith("__")]
    for code, function in _code_of(protocol):
        values += [each for each in code.co_consts if each is not function.__doc__]
        variables = _variables(code, function)
        values += [*filter(str.isupper, code.co_names), *variables.values()]
        values += _loaded(code, variables)
    values += [inspect.getattr_static(each, word, None) for each in values]  # `roles.leader`
    values += [list(each) for each in values if isinstance(each, EnumType)]
    return any(word in str(v).lower() for v in values if isinstance(v, str | tuple | list | dict))


def real_clock_remarks(protocol: type[Node]) -> list[str]:
    """A remark on the first function that reads the real clock, if there is one."""
    for code, function in _code_of(protocol):
        for value in _loaded(code, _variables(code, function)):
            if isinstance(value, BuiltinFunctionType) and value in _CLOCKS:
                return [
                    f"{function.__name__} reads the real clock with {value.__name__}(), which "
                    "does not follow simulated time. That can hide bugs, so use self.now."
                ]
    return []


def _attributes(protocol: type[Node]) -> list[tuple[str, Any]]:
    kinds = [kind for kind in protocol.__mro__ if kind not in (Node, object)]
    return [each for kind in kinds for each in vars(kind).items()]


def _code_of(protocol: type[Node]) -> Iterator[tuple[CodeType, FunctionType]]:
    """The code of the methods, and of the functions in their modules that they use."""
    values = [it.fget if isinstance(it, property) else it for _, it in _attributes(protocol)]
    values = [inspect.unwrap(it) for it in values if inspect.isroutine(it)]
    functions = [*filter(inspect.isfunction, values)]
    for function in functions:  # both lists grow
        for code in (codes := [function.__code__]):
            yield code, function
            codes += filter(inspect.iscode, code.co_consts)
            for used in filter(inspect.isfunction, _variables(code, function).values()):
                if used.__module__ == function.__module__ and used not in functions:
                    functions.append(used)


def _variables(code: CodeType, function: FunctionType) -> dict[str, Any]:
    """The globals and the variables of enclosing functions that the code may use."""
    known = function.__globals__
    found = {name: known[name] for name in code.co_names if name in known}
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
