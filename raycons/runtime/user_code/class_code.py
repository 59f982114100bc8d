"""Detects that a class was edited, by digests of its bytecode.

They cover what the class's source says, and no value that it computes, such as the time in a class
attribute. Files, lines and comments do not count either. So a class that is merely defined again,
or that Ray sent to another process, has the same digests.
"""

import dis
import re
from bisect import bisect_left
from collections.abc import Iterable
from hashlib import blake2b
from types import CodeType, FunctionType
from typing import Any

# These depend on the lines, or on whether a module was imported in the same file or cell.
_INCIDENTAL = ("NOP", "EXTENDED_ARG", "PUSH_NULL")
_BOOKKEEPING = ("__doc__", "__firstlineno__", "__static_attributes__")  # of a class
_LITERALS = (int, float, str, bytes, bool)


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
