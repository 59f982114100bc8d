"""Tells the program's own modules from installed packages.

Other processes get a copy of the former, and import the latter. A package is installed if it is in
Python's library or in `site-packages`, or if `pip install --target` has left a record next to it.
"""

import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import lru_cache
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import MAIN, is_user_file, module_of

NEVER_OWN = frozenset({"raycons", "ray"})
_EVERYWHERE = NEVER_OWN | {"cloudpickle"}

_own: ContextVar[frozenset[str]] = ContextVar("own", default=frozenset())


@contextmanager
def own_packages(names: Iterable[str]) -> Iterator[None]:
    """Count these packages as the program's own meanwhile, although they are installed."""
    token = _own.set(frozenset(names))
    try:
        yield
    finally:
        _own.reset(token)


def package_of(module: str) -> str:
    """The top-level package of a module."""
    return module.partition(".")[0]


def may_be_missing(module: str) -> bool:
    """Whether a host that has raycons may lack this module."""
    package = package_of(module)
    return package not in _EVERYWHERE and package not in sys.stdlib_module_names


def is_user_module(module: object) -> bool:
    """Whether this is a module of the program, and of no installed package."""
    if not isinstance(module, ModuleType):
        return False
    variables = object.__getattribute__(module, "__dict__")  # without loading a lazy module
    name, file = variables.get("__name__", ""), variables.get("__file__")
    places = [file] if file else [*variables.get("__path__", ())]
    return name == MAIN or (bool(places) and all(is_user_path(name, each) for each in places))


def is_user_class(kind: type) -> bool:
    """Whether the program defines this class, and no installed package."""
    module = module_of(kind)
    if module not in sys.modules:
        return needs_definition(kind)
    return module == MAIN or is_user_module(sys.modules[module])


def is_user_path(module: str, path: str) -> bool:
    """Whether this file or folder of a module belongs to the program."""
    package = package_of(module)
    return package in _own.get() or not _is_installed(package, path)


def can_be_copied(name: str) -> bool:
    """Whether an imported module belongs to the program, and is not compiled."""
    module = sys.modules.get(name)
    return is_user_module(module) and (getattr(module, "__file__", None) or ".py").endswith(".py")


def is_outside_site_packages(name: str) -> bool:
    """As `can_be_copied`, but also for the packages of `pip install --target`."""
    module = sys.modules.get(name)
    if package_of(name) == "raycons":
        return False
    if file := getattr(module, "__file__", None):
        return file.endswith(".py") and is_user_file(file)
    folders = filter(os.path.isdir, getattr(module, "__path__", None) or ())
    return {*map(is_user_file, folders)} == {True}  # a package without `__init__.py`


def is_built_on(package: str, others: Collection[str]) -> bool:
    """Whether an installed package has imported one of the others, or a part of one."""
    if package in others or not may_be_missing(package):
        return False
    modules = [module for name, module in [*sys.modules.items()] if package_of(name) == package]
    values = [value for module in modules for value in [*_variables(module).values()]]
    sources = {_variables(each).get("__name__") for each in values}
    sources |= {each.__module__ for each in values if issubclass(type(each), type)}
    # Not their `__module__`: attrs gives one of its own functions that of the user's last class.
    sources |= {each.__globals__.get("__name__") for each in values if type(each) is FunctionType}
    return any(package_of(str(source)) in others for source in sources)


def _variables(module: object) -> dict[str, Any]:
    """Without loading a lazy module."""
    is_module = issubclass(type(module), ModuleType)
    return object.__getattribute__(module, "__dict__") if is_module else {}


def target_packages() -> list[str]:
    """The packages of `pip install --target` that this process has imported."""
    tops = {*map(package_of, [*sys.modules])} - NEVER_OWN
    return sorted(top for top in tops if is_outside_site_packages(top) and not can_be_copied(top))


@lru_cache(maxsize=4096)
def _is_installed(package: str, path: str) -> bool:
    if package in NEVER_OWN or not is_user_file(path):
        return True
    folder, found, _ = path.rpartition(os.sep + package)
    return bool(found) and package in _installed_in(folder)


@lru_cache(maxsize=256)
def _installed_in(folder: str) -> frozenset[str]:
    """The packages that `pip install --target` has put into a folder."""
    names = set()
    for record in Path(folder).glob("*.dist-info/RECORD"):
        with suppress(OSError):
            lines = record.read_text(errors="replace").splitlines()
            names |= {re.split("[/.,]", line, maxsplit=1)[0] for line in lines}
    return frozenset(names)
