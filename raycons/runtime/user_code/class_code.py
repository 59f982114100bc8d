"""Detects that a class was edited, by digests of its bytecode.

They cover what the class's source says, and no value that it computes, such as the time in a class
attribute. Files, lines and comments do not count either. So a class that is merely defined again,
or that Ray sent to another process, has the same digests.
"""

import dis
import re
import sys
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import cached_property
from hashlib import blake2b
from inspect import isfunction, unwrap
from types import CodeType, FrameType, FunctionType
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from raycons.runtime.serialization.origins import is_user_file

# These depend on the lines, or on whether a module was imported in the same file or cell.
_INCIDENTAL = ("NOP", "EXTENDED_ARG", "PUSH_NULL")
_BOOKKEEPING = ("__doc__", "__firstlineno__", "__static_attributes__")  # of a class
_LITERALS = (int, float, str, bytes, bool)
_MAX_FRAMES = 5  # between a class statement and `note_statement`

_statements: WeakKeyDictionary[type, CodeType] = WeakKeyDictionary()


class ClassCode(NamedTuple):
    """The digests of a class. They depend on the version of Python."""

    methods: str  # with those that it inherits from the program's other classes
    statement: str  # with its constants and default arguments; "" without `note_statement`

    def differs_from(self, other: ClassCode) -> bool:
        """Whether one of the two classes is known to be an edit of the other."""
        return any(a and b and a != b for a, b in zip(self, other, strict=True))


def note_statement(kind: type) -> None:
    """Remember the `class` statement that is running; a class decorator can call this."""
    own = [code for code in _methods(kind) if code.co_qualname.startswith(kind.__qualname__)]
    frame: FrameType | None = sys._getframe(1)
    for _ in range(_MAX_FRAMES):
        if frame is None:
            return
        for body in _code_in(frame.f_code):
            if any(code is inner for inner in _code_in(body) for code in own):
                _statements[kind] = body
                return
        frame = frame.f_back


def class_code(kind: type) -> ClassCode:
    """The digests of a class."""
    methods = {
        repr((code.co_name, _instructions(code)))
        for cls in kind.__mro__
        for code in _methods(cls)
        if cls is kind or is_user_file(code.co_filename)
    }
    body = _statements.get(kind)
    statement = "" if body is None else _digest(_instructions(body))
    return ClassCode(_digest(sorted(methods)), statement)


def code_digest(code: Iterable[Any]) -> str:
    """One digest of classes and functions, with their default arguments and named constants."""
    parts = set()
    for each in code:
        if isinstance(each, type):
            named = dict(vars(each))
        else:
            named = {name: each.__globals__.get(name) for name in each.__code__.co_names}
            if each.__code__.co_filename.startswith("<attrs"):  # it has a random salt
                continue
            defaults = [*(each.__defaults__ or ()), *(each.__kwdefaults__ or {}).values()]
            defaults = [value for value in defaults if type(value) in _LITERALS]
            parts.add(repr((each.__name__, _instructions(each.__code__), defaults)))
        constants = (name for name in named if name.isupper() and type(named[name]) in _LITERALS)
        parts |= {repr((name, named[name])) for name in constants}
    return _digest(sorted(parts))


def instructions_digest(function: FunctionType) -> str:
    """The digest of a function's bytecode."""
    return _digest(_unmerged(_instructions(function.__code__)))


def _unmerged(instructions: list[Any]) -> list[Any]:
    """Python merges two loads or stores only on one line, so reformatting would be an edit."""
    arguments, *steps = instructions
    found: list[tuple[str, Any]] = []
    starts = []
    for opname, argument in steps:
        starts.append(len(found))
        if parts := re.findall("(?:LOAD|STORE)_FAST", opname):
            found += zip(parts, argument if len(parts) > 1 else [argument], strict=True)
        else:
            is_code = isinstance(argument, list) and argument and isinstance(argument[0], tuple)
            found.append((opname, _unmerged(argument) if is_code else argument))
    starts.append(len(found))
    return [
        arguments,
        *((op, starts[it] if dis.opmap[op] in dis.hasjrel else it) for op, it in found),
    ]


def _methods(kind: type) -> Iterator[CodeType]:
    for member in vars(kind).values():
        parts = [member]
        if isinstance(member, property):
            parts = [member.fget, member.fset, member.fdel]
        elif isinstance(member, staticmethod | classmethod):
            parts = [member.__func__]
        elif isinstance(member, cached_property):
            parts = [member.func]
        for function in filter(isfunction, map(unwrap, filter(isfunction, parts))):
            if "." in function.__code__.co_qualname:  # attrs puts a random salt in its `__hash__`
                yield function.__code__


def _code_in(code: CodeType) -> Iterator[CodeType]:
    return (each for each in code.co_consts if isinstance(each, CodeType))


def _instructions(code: CodeType) -> list[Any]:
    steps = [each for each in dis.get_instructions(code) if each.opname not in _INCIDENTAL]
    offsets = [step.offset for step in steps]
    found: list[Any] = [code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]]
    for step, following in zip(steps, [*steps[1:], steps[-1]], strict=True):
        argument = step.argval
        if following.opname == "STORE_NAME" and following.argval in _BOOKKEEPING:
            continue
        if step.opcode in dis.hasconst:
            argument = code.co_consts[step.arg or 0]
        elif step.opcode in dis.hasjrel:
            argument = bisect_left(offsets, step.argval)
        if isinstance(argument, CodeType):
            argument = _instructions(argument)
        elif isinstance(argument, frozenset):  # its order differs between processes
            argument = sorted(map(repr, argument))
        found.append((step.opname, argument))
    return found


def _digest(parts: list[Any]) -> str:
    return blake2b(ascii(parts).encode(), digest_size=8).hexdigest()
