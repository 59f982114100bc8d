"""The function of a batch as it is stored, with the text of its program's own modules.

After a stop of everything, or on another host, nobody may have those files. Workers import the
modules from the stored text. So the function and the inputs refer to the same classes.

Loading a function changes the modules of its process for good. Therefore each program has workers
of its own: Ray reuses a process only for tasks with the same environment, which names the program.
"""

from __future__ import annotations

import io
import os
import re
import secrets
import sys
import zlib
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from hashlib import sha256
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType
from typing import Any, NamedTuple

import msgspec

from raycons.batches.code.references import is_ray_reference
from raycons.batches.storage.spec import BatchSpec
from raycons.serialization import classes
from raycons.serialization.bytecode import PYTHON, check_python
from raycons.serialization.origins import MAIN, is_user_file
from raycons.serialization.pickles import dumps_by_value, loads

PROGRAM_VARIABLE = "RAYCONS_PROGRAM"  # of workers; see `BatchSpec.program`

_THIS_RUN = secrets.token_bytes(16)  # the next one may find other modules in the same folders
_ARCHIVE = re.compile(rb"/python3(\d+)\.zip$")
_loading = False
_kept: list[type] = []  # `classes.register_class` keeps none alive


class StoredModule(msgspec.Struct, frozen=True, array_like=True):
    """A module that belongs to a program."""

    file: bytes  # b"": a folder without `__init__.py`
    text: bytes
    folders: list[bytes] | None  # of a package


class StoredFunction(NamedTuple):
    """What to store for a function."""

    data: bytes
    program: str  # equal for functions that can share a process


class _FunctionParts(msgspec.Struct, frozen=True, array_like=True):
    folders: list[bytes]  # for modules that the function imports when it runs
    modules: dict[str, StoredModule]
    pickled: bytes  # the function, and its classes that no module has, by name
    python: str = ""  # the version, whose bytecode is in `pickled`
    references: bytes = b""  # the ObjectRefs and actor handles in the function, pickled
    retry_on: bytes = b""  # pickled; see `serialize_function`
    takes_lists: bool = False  # here, because programs of earlier releases drop `batch_size`


class NeedsNewerRaycons(NamedTuple):
    """Wraps a function whose options earlier releases would ignore, so that they cannot load it."""

    code: Any
    copied: dict[str, type]


def serialize_function(
    code: Any,
    retry_on: tuple[type[BaseException], ...] = (),
    description: BatchSpec | None = None,
) -> StoredFunction:
    """A function or class of this program; raises what pickling raises.

    `retry_on` are the only errors after which a unit gets another attempt; (): all. The
    `description` says how workers call it; None: with one input at a time, and no time limit.
    """
    has_lists = description is not None and description.batch_size > 0
    is_new = description is not None and (description.concurrency > 1 or description.at_most_s > 0)
    copied, references = _classes_and_references((code, retry_on))
    paths = [os.path.abspath(path) for path in (*sys.path, "")]
    folders = [os.fsencode(path) for path in dict.fromkeys(paths) if is_user_file(path + os.sep)]
    pair = NeedsNewerRaycons(code, copied) if has_lists or is_new else (code, copied)
    modules, pickled = dict(sorted(_user_modules())), dumps_by_value(pair)
    lasting = _FunctionParts(folders, modules, pickled if copied else b"")
    program = sha256(_THIS_RUN + msgspec.msgpack.encode(lasting)).hexdigest()[:16]
    held, retried = (dumps_by_value(each) if each else b"" for each in (references, retry_on))
    parts = _FunctionParts(folders, modules, pickled, PYTHON, held, retried, has_lists)
    return StoredFunction(zlib.compress(msgspec.msgpack.encode(parts), 1), program)


def load_references(stored: bytes) -> list[Any]:
    """The ObjectRefs and actor handles that a function holds; raises PythonMismatch."""
    pickled = _decode_parts(stored).references
    return loads(pickled) if pickled else []


def load_retry_on(stored: bytes) -> tuple[type[BaseException], ...]:
    """The errors that get another attempt, after `load_function`."""
    pickled = _decode_parts(stored).retry_on
    return loads(pickled) if pickled else (BaseException,)


def takes_lists(stored: bytes) -> bool:
    """Whether the function gets a list of inputs."""
    return _decode_parts(stored).takes_lists


def _decode_parts(stored: bytes) -> _FunctionParts:
    """Raises PythonMismatch for a function of another Python, which would crash this one."""
    parts = msgspec.msgpack.decode(zlib.decompress(stored), type=_FunctionParts)
    # Earlier releases stored no version, but among the folders an archive that is named after it.
    archives = filter(None, map(_ARCHIVE.search, parts.folders))
    check_python(parts.python or next((f"3.{each[1].decode()}" for each in archives), PYTHON))
    return parts


def load_function(stored: bytes) -> Any:
    """The function, or the class; raises PythonMismatch, and what its modules raise."""
    global _loading
    parts = _decode_parts(stored)
    # First: Ray has put there those of the program that started the coordinator.
    sys.path[:] = dict.fromkeys([*map(os.fsdecode, parts.folders), *sys.path])
    _finder.modules = parts.modules
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)
    _loading = True
    try:
        function, copied = loads(parts.pickled)
    finally:
        _loading = False
    for name, kind in copied.items():
        kind.__qualname__ = name  # which pickling by value loses
        classes.register_class(kind)
        _kept.append(kind)
    classes.adopt_classes(function.func if isinstance(function, partial) else function)
    return function


def is_loading() -> bool:
    """Whether this process imports the modules of a stored function."""
    return _loading


def _classes_and_references(code: Any) -> tuple[dict[str, type], list[Any]]:
    """The classes that no module has, and the references of Ray, that are pickled with `code`."""
    from ray import cloudpickle

    found: dict[str, type] = {}
    references: list[Any] = []
    base: Any = cloudpickle.CloudPickler

    class Pickler(base):  # type: ignore[misc]
        def reducer_override(self, part: Any) -> Any:
            if isinstance(part, type) and classes.needs_definition(part):
                found[part.__qualname__] = part
            elif is_ray_reference(part):
                references.append(part)
            return super().reducer_override(part)

    Pickler(io.BytesIO()).dump(code)
    return found, references


def _user_modules() -> Iterator[tuple[str, StoredModule]]:
    """The imported modules of this program that are written in Python."""
    for name, module in [*sys.modules.items()]:
        if name == MAIN or name.partition(".")[0] in ("raycons", "ray"):
            continue
        with suppress(AttributeError, OSError):  # `sys.modules` may have any object
            spec = object.__getattribute__(module, "__spec__")  # without loading a lazy module
            folders = spec.submodule_search_locations
            places = [spec.origin] if spec.origin else [*(folders or ())]
            is_python = spec.origin is None or spec.origin.endswith(".py")
            if spec.name == name and is_python and places and all(map(is_user_file, places)):
                text = _module_source(spec) if spec.origin else b""
                paths = None if folders is None else [*map(os.fsencode, folders)]
                yield name, StoredModule(os.fsencode(spec.origin or ""), text, paths)


def _module_source(spec: Any) -> bytes:
    """The text of a module, also in a worker, which may lack its file."""
    if isinstance(spec.loader, _StoredModuleLoader):
        return spec.loader.get_data(spec.origin)
    return Path(spec.origin).read_bytes()


class _StoredModuleFinder:
    """Imports the stored modules, before any files of the same names."""

    def __init__(self) -> None:
        self.modules: dict[str, StoredModule] = {}

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        module = self.modules.get(name)
        if module is None:
            return None
        file = os.fsdecode(module.file)
        loader = _StoredModuleLoader(name, file, module.text)
        spec = (
            spec_from_file_location(name, file, loader=loader) if file else ModuleSpec(name, None)
        )
        if spec is not None and module.folders is not None:
            spec.submodule_search_locations = [*map(os.fsdecode, module.folders)]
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
