"""Reads the annotations of whichever release of raycons this process has imported."""

import ast
import inspect
import pkgutil
import sys
from functools import cache
from typing import Any


def is_ours(thing: Any) -> bool:
    """Whether raycons defines this class or function."""
    return str(getattr(thing, "__module__", "")).partition(".")[0] == "raycons"


def name_of(thing: Any) -> str:
    """The name of a class or function, as `pkgutil.resolve_name` takes it."""
    return f"{thing.__module__}:{thing.__qualname__}"


@cache
def namespace(module: str) -> dict[str, Any]:
    """The names of a module, with those that it imports from raycons only for type checkers."""
    imported = {
        alias.asname or alias.name: pkgutil.resolve_name(f"{node.module}.{alias.name}")
        for block in ast.parse(inspect.getsource(sys.modules[module])).body
        if isinstance(block, ast.If)
        for node in block.body
        if isinstance(node, ast.ImportFrom) and str(node.module).startswith("raycons")
        for alias in node.names
    }
    return imported | vars(sys.modules[module])


def fields(kind: type) -> tuple[str, ...]:
    """The fields of a named tuple, a struct or a dataclass; none for other classes."""
    for attribute in ("_fields", "__struct_fields__", "__dataclass_fields__"):
        if isinstance(getattr(kind, attribute, None), tuple | dict):
            return tuple(getattr(kind, attribute))
    return ()
