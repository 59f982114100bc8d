"""Imports the classes that a grid file names, each with the modules of its own folder.

Two folders may both have a `settings.py`, but a process has only one module of that name. So while
a class is imported, the modules of its folder replace their namesakes. Afterwards they get other
names, such as `settings_`, and the namesakes return.
"""

import contextlib
import importlib.util
import pkgutil
import sys
from collections.abc import Collection, Iterator
from functools import reduce
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from raycons.errors import BadArgument
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.bundle import runtime_imports
from raycons.runtime.user_code.imports import imported_modules
from raycons.runtime.user_code.module_text import loaded_spec
from raycons.runtime.user_code.program import is_user_path, package_of


class ImportedClass(NamedTuple):
    """A class, and what another host needs to import it."""

    protocol: Any
    files: dict[Path, Path]  # each with the folder from which it is imported


def import_class(name: str, folder: Path, file: Path | None) -> ImportedClass:
    """Import "module:Class" from a folder, or "FILE.py:Class" from a file there.

    Raises BadArgument.
    """
    source, _, attribute = name.rpartition(":")
    if str(folder) not in sys.path:
        sys.path.append(str(folder))
    shadowed = {each for each in _top_level_names(folder) if _is_shadowed(each, folder)}
    with _preferring(folder, shadowed):
        try:
            module = _load(file) if file else importlib.import_module(source)
            found = reduce(getattr, attribute.split("."), module)
        except Exception as error:  # the user's module can raise anything
            message = f"protocol={name!r} cannot be imported from {folder}: {error}"
            raise BadArgument(message) from error
        late = imported_modules(runtime_imports(found)) if shadowed else {}
        files = _files(imported_modules([module.__name__]).values())
    if ambiguous := sorted(shadowed.intersection(late)):
        raise BadArgument(
            f"protocol={name!r} imports {ambiguous[0]!r} inside a function, but another folder has"
            " a module of that name too: import it at the top of the file, or rename it"
        )
    return ImportedClass(found, files | dict.fromkeys(folder.glob("*.py"), folder))


def _top_level_names(folder: Path) -> set[str]:
    names = {module.name for module in pkgutil.iter_modules([str(folder)])}
    names |= {file.parent.name for file in folder.glob("*/*.py")}  # also without `__init__.py`
    return {name for name in names if name.isidentifier() and name != MAIN}


def _is_shadowed(name: str, folder: Path) -> bool:
    """Whether an import would find another of the user's modules. Installed ones keep priority."""
    spec = loaded_spec(name) if name in sys.modules else importlib.util.find_spec(name)
    if spec is None or name in sys.stdlib_module_names:
        return False
    places = [*(spec.submodule_search_locations or filter(None, [spec.origin]))]
    is_elsewhere = any(Path(place).resolve().parent != folder.resolve() for place in places)
    return is_elsewhere and all(is_user_path(name, place) for place in places)


@contextlib.contextmanager
def _preferring(folder: Path, names: Collection[str]) -> Iterator[None]:
    """Import these modules from this folder meanwhile."""

    def remove_loaded() -> dict[str, ModuleType]:
        return {it: sys.modules.pop(it) for it in [*sys.modules] if package_of(it) in names}

    namesakes, finder = remove_loaded(), _FolderFinder(folder, names)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        own = remove_loaded()
        sys.modules.update(namesakes)
        for name, module in own.items():
            package = package_of(name)
            alias = f"{package}_{name.removeprefix(package)}"
            while alias in sys.modules:
                alias += "_"
            module.__name__, sys.modules[alias] = alias, module


class _FolderFinder(NamedTuple):
    """An entry of `sys.meta_path`."""

    folder: Path
    names: Collection[str]

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, [str(self.folder)]) if name in self.names else None
        if spec and spec.submodule_search_locations:  # or it would follow `sys.path`
            spec.submodule_search_locations = [str(self.folder / name)]
        return spec


def _load(file: Path) -> ModuleType:
    name = file.stem
    while name in sys.modules or name in sys.stdlib_module_names:
        if getattr(sys.modules.get(name), "__file__", None) == str(file):
            return sys.modules[name]
        name += "_"  # such as a protocol in "queue.py"
    spec = importlib.util.spec_from_file_location(name, file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def _files(specs: Collection[ModuleSpec]) -> dict[Path, Path]:
    """The files of these modules, with all others in their packages."""
    found: dict[Path, Path] = {}
    for spec in specs:
        if "." in spec.name:  # its package is among them
            continue
        for package in map(Path, spec.submodule_search_locations or ()):
            found |= dict.fromkeys(package.rglob("*.py"), package.parent)
        if spec.origin and spec.submodule_search_locations is None:
            found[Path(spec.origin)] = Path(spec.origin).parent
    return found
