"""Hides private names of Ray from raycons.

Deleting a name would break Ray itself. Renaming it in raycons's bytecode has the same effect as a
Ray release that renames it, and needs no list of names that could be incomplete.
"""

import contextlib
import ctypes
import dis
import importlib
import inspect
import json
import pkgutil
import sys
from collections.abc import Callable, Collection, Iterator
from types import CodeType, FrameType
from typing import Any

from raycons.runtime import ray_internals
from raycons.runtime.ray_internals import guards

_OF_PYTHON = {"ray", "Py_IncRef", "nonlocals"}.union(
    *map(dir, (str, dict, type, CodeType, FrameType, contextlib.ExitStack)),
    *map(dir, (ctypes, inspect, json, sys)),
)
_LOOKUPS = ("IMPORT_NAME", "IMPORT_FROM", "LOAD_ATTR", "LOAD_METHOD", "STORE_ATTR")

FUNCTIONS: list[Any] = [
    function
    for found in pkgutil.iter_modules(ray_internals.__path__, "raycons.runtime.ray_internals.")
    if found.name != guards.__name__
    for function in vars(importlib.import_module(found.name)).values()
    if callable(function) and function.__module__ == found.name
]


def is_optional(function: Callable[..., Any]) -> bool:
    return inspect.getclosurevars(function).nonlocals["otherwise"] is not guards._refuse


def names_in(function: Callable[..., Any]) -> set[str]:
    """The modules and attributes of Ray that a function looks up, also through its helpers."""
    code = inspect.unwrap(function).__code__
    helpers = [each for each in FUNCTIONS if each.__name__ in code.co_names]
    helpers = [each for each in helpers if each.__name__.startswith("_")]
    return set(_names(code)).union(*map(names_in, helpers)) - _OF_PYTHON


def _names(code: CodeType) -> Iterator[str]:
    yield from (it.argval for it in dis.get_instructions(code) if it.opname in _LOOKUPS)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)
        elif isinstance(constant, str) and constant.startswith(("ray.", "__ray_")):
            yield constant


@contextlib.contextmanager
def hidden(names: Collection[str]) -> Iterator[None]:
    def renamed(part: Any) -> Any:
        if isinstance(part, CodeType):
            return part.replace(
                co_names=(*map(renamed, part.co_names),), co_consts=(*map(renamed, part.co_consts),)
            )
        return f"{part}_hidden" if isinstance(part, str) and part in names else part

    with contextlib.ExitStack() as undo:
        for function in FUNCTIONS:
            if hasattr(function, "cache_clear"):
                function.cache_clear()
            plain = inspect.unwrap(function)
            undo.callback(setattr, plain, "__code__", plain.__code__)
            plain.__code__ = renamed(plain.__code__)
        yield
