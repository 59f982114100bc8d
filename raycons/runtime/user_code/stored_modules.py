"""Stores the text of a program's own modules, and imports them from it in another process."""

import multiprocessing
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType
from typing import Any, NamedTuple

import msgspec

from raycons.runtime.serialization.origins import MAIN, is_user_file
from raycons.runtime.serialization.pickles import loads
from raycons.runtime.user_code.module_text import loaded_spec, module_text
from raycons.runtime.user_code.program import NEVER_OWN, package_of


class StoredModule(msgspec.Struct, frozen=True, array_like=True):
    """A module that belongs to a program."""

    file: bytes  # b"": a folder without `__init__.py`
    text: bytes
    folders: list[bytes] | None  # of a package


class StoredAssignment(msgspec.Struct, frozen=True, array_like=True):
    """A value that the program has assigned in one of its modules; see `assignments`."""

    module: str
    path: tuple[str, ...]
    pickled: bytes

    def apply(self) -> None:
        """Import the module, and assign the value."""
        holder = reduce(getattr, self.path[:-1], import_module(self.module))
        setattr(holder, self.path[-1], loads(self.pickled))


class ModuleContents(NamedTuple):
    """What a function needs of its program besides the text of the imported modules."""

    imports: Mapping[str, ModuleSpec] = {}  # the modules that it imports when it runs
    assignments: Sequence[StoredAssignment] = ()  # in the order in which workers make them
    values: Sequence[Any] = ()  # theirs


def user_modules() -> Iterator[tuple[str, ModuleSpec]]:
    """The imported modules of this program that are written in Python.

    These include the packages of `pip install --target`, which other hosts may lack.
    """
    for name in [*sys.modules]:
        spec = loaded_spec(name)
        if spec is None or name == MAIN or package_of(name) in NEVER_OWN:
            continue
        places = [spec.origin] if spec.origin else [*(spec.submodule_search_locations or ())]
        is_python = spec.origin is None or spec.origin.endswith(".py")
        if spec.name == name and is_python and places and all(map(is_user_file, places)):
            yield name, spec


def stored_modules(specs: Mapping[str, ModuleSpec]) -> Iterator[tuple[str, StoredModule]]:
    """The text of these modules, by name."""
    for name, spec in sorted(specs.items()):
        with suppress(OSError):
            text = module_text(spec) if spec.origin else b""
            folders = spec.submodule_search_locations
            paths = None if folders is None else [*map(os.fsencode, folders)]
            yield name, StoredModule(os.fsencode(spec.origin or ""), text, paths)


def import_from(modules: dict[str, StoredModule]) -> _StoredModuleFinder:
    """Have this process, and those of its `multiprocessing`, import these stored modules."""
    _finder.modules = modules
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)
    # Each `Process` has a copy of this, which its child unpickles before the target.
    vars(multiprocessing.current_process())["_config"]["raycons-modules"] = _finder
    return _finder


class _StoredModuleFinder:
    """Imports the stored modules, before any files of the same names."""

    def __init__(self) -> None:
        self.modules: dict[str, StoredModule] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return import_from, (self.modules,)

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, *_: object
    ) -> ModuleSpec | None:
        module = self.modules.get(name)
        if module is None:
            return None
        file = os.fsdecode(module.file)
        folders = None if module.folders is None else [*map(os.fsdecode, module.folders)]
        # On another host, the data files beside it are in Ray's copy of the job's files.
        if not all(map(os.path.exists, folders or [file])):
            copy = PathFinder.find_spec(name.rpartition(".")[2], path)
            if copy and os.path.basename(copy.origin or "") == os.path.basename(file):
                file = copy.origin or ""
                folders = folders and [*(copy.submodule_search_locations or ())]
        loader = _StoredModuleLoader(name, file, module.text)
        spec = (
            spec_from_file_location(name, file, loader=loader) if file else ModuleSpec(name, None)
        )
        if spec is not None and folders is not None:
            spec.submodule_search_locations = folders
        return spec


class _StoredModuleLoader(SourceFileLoader):
    def __init__(self, name: str, file: str, text: bytes) -> None:
        super().__init__(name, file)
        self._text = text

    def get_data(self, path: str) -> bytes:
        return self._text if path == self.path else super().get_data(path)

    def get_code(self, fullname: str) -> CodeType:
        return compile(self._text, self.path, "exec", dont_inherit=True)  # no cached bytecode


_finder = _StoredModuleFinder()
