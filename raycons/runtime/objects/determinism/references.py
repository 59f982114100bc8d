"""Replaces the real functions where code has stored a reference to them.

A member loads the program's code while the `substitutes` are installed, so `from time import time`
finds one. But this process may have imported a package before, and a `FakeClock` runs the program's
original code.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from types import FunctionType, ModuleType
from typing import Any

from raycons.runtime.objects.determinism.substitutes import substitute_for
from raycons.runtime.user_code.program import may_be_missing, package_of

_done: set[str] = set()  # the modules of installed packages


def replace_in_packages(pickled: bytes) -> None:
    """Replace them in the installed packages that a pickle names. That is harmless, so it stays."""
    names = [name for name in sys.modules.copy() if name not in _done and may_be_missing(name)]
    packages = {each for each in {*map(package_of, names)} if each.encode() in pickled}
    for name in names:
        module = sys.modules.get(name)
        if package_of(name) in packages and isinstance(module, ModuleType):
            variables = object.__getattribute__(module, "__dict__")
            if "site-packages" in str(variables.get("__file__")).replace("dist-", "site-"):
                code = [it for it in [*variables.values()] if _module_of(it) == name]
                replace_references(code, [variables], substitute_for, ExitStack())
            _done.add(name)


def replace_references(
    code: Iterable[Any],
    namespaces: Iterable[dict[str, Any]],
    replace: Callable[[Any], Any],
    undo: ExitStack,
) -> None:
    """Use `replace(value)` in these variables, and in what these classes and functions hold."""

    def assign(set_value: Callable[..., Any], *place: Any, old: Any, new: Any) -> None:
        if new is not old:
            set_value(*place, new)
            undo.callback(set_value, *place, old)

    mappings = [*namespaces]
    for each in _with_methods(code):
        if isinstance(each, type):
            for name, old in vars(each).copy().items():
                assign(setattr, each, name, old=old, new=replace(old))
            continue
        mappings.append(each.__kwdefaults__ or {})
        if any(replace(it) is not it for it in each.__defaults__ or ()):
            new = tuple(map(replace, each.__defaults__))
            assign(setattr, each, "__defaults__", old=each.__defaults__, new=new)
        for cell in each.__closure__ or ():
            with suppress(ValueError):  # it is empty
                old = cell.cell_contents
                assign(setattr, cell, "cell_contents", old=old, new=replace(old))
    for mapping in mappings:
        for name, old in mapping.copy().items():
            assign(mapping.__setitem__, name, old=old, new=replace(old))


def _module_of(value: Any) -> Any:
    return value.__module__ if issubclass(type(value), type | FunctionType) else None


def _with_methods(code: Iterable[Any]) -> Iterator[Any]:
    for each in code:
        parts: list[Any] = [each, *vars(each).values()] if isinstance(each, type) else [each]
        for part in parts:
            found = part.__func__ if type(part) in (staticmethod, classmethod) else part
            if found is each or type(found) is FunctionType:
                yield found
