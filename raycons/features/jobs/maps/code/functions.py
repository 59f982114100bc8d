"""The function of a batch as it is stored, with the text of its program's own modules.

After a stop of everything, or on another host, nobody may have those files. Workers import the
modules from the stored text. So the function and the inputs refer to the same classes.

Loading a function changes the modules of its process for good. Therefore each program has workers
of its own: Ray reuses a process only for tasks with the same environment, which names the program.
"""

import io
import os
import re
import secrets
import sys
import zlib
from functools import partial
from hashlib import sha256
from typing import Any, NamedTuple

import msgspec

from raycons.features.jobs.maps.code.references import is_ray_reference
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.serialization import classes
from raycons.runtime.serialization.bytecode import PYTHON, check_python
from raycons.runtime.serialization.origins import is_user_file
from raycons.runtime.serialization.pickles import cloud_pickler, dumps_by_value, loads
from raycons.runtime.user_code.stored_modules import (
    ModuleContents,
    StoredAssignment,
    StoredModule,
    import_from,
    stored_modules,
    user_modules,
)

PROGRAM_VARIABLE = "RAYCONS_PROGRAM"  # of workers; see `BatchSpec.program`

# The next run may find other modules in the same folders. The workers of a program count as one
# run, so that the maps in their units share processes.
_THIS_RUN = os.environ.get(PROGRAM_VARIABLE, "").encode() or secrets.token_bytes(16)
_ARCHIVE = re.compile(rb"/python3(\d+)\.zip$")
_RAY_COPY = re.compile(r"/(session_[^/]+)/runtime_resources/(\w+_files/[^/]+)")
_loading = False
_kept: list[type] = []  # `classes.register_class` keeps none alive


class StoredFunction(NamedTuple):
    """What to store for a function."""

    data: bytes
    program: str  # equal for functions that can share a process


class FunctionParts(msgspec.Struct, frozen=True, array_like=True):
    """The stored form of a function."""

    folders: list[bytes]  # for modules that the function imports when it runs
    modules: dict[str, StoredModule]
    pickled: bytes  # the function, and its classes that no module has, by name
    python: str = ""  # the version, whose bytecode is in `pickled`
    references: bytes = b""  # the ObjectRefs and actor handles in the function, pickled
    retry_on: bytes = b""  # pickled; see `serialize_function`
    takes_lists: bool = False  # the function gets a list of inputs
    assignments: tuple[StoredAssignment, ...] = ()
    takes_several: bool = False  # each input is a tuple of arguments


class NeedsNewerRaycons(NamedTuple):
    """Releases up to 0.10.0 stored some functions in this pair, or in one of its subclasses."""

    code: Any
    copied: dict[str, type]


class NeedsAssignments(NeedsNewerRaycons):
    """That of a function with assignments."""


class NeedsSeveralArguments(NeedsNewerRaycons):
    """That of a function of several iterables."""


def serialize_function(
    code: Any,
    retry_on: tuple[type[BaseException], ...] = (),
    description: BatchSpec | None = None,
    contents: ModuleContents | None = None,
) -> StoredFunction:
    """A function or class of this program; raises what pickling raises.

    `retry_on` are the only errors after which a unit gets another attempt; (): all. The
    `description` says how workers call it; None: with one input at a time, and no time limit.
    """
    has_lists = description is not None and description.batch_size > 0
    contents = contents or ModuleContents()
    assigned = (*contents.assignments,)
    copied, references = _classes_and_references((code, retry_on, contents.values))
    paths = [os.path.abspath(path) for path in (*sys.path, "")]
    folders = [os.fsencode(path) for path in dict.fromkeys(paths) if is_user_file(path + os.sep)]
    has_several = description is not None and bool(description.parameters)
    pickled = dumps_by_value((code, copied))
    modules = dict(stored_modules({**contents.imports, **dict(user_modules())}))
    lasting = FunctionParts(folders, modules, pickled if copied else b"", assignments=assigned)
    program = sha256(_THIS_RUN + msgspec.msgpack.encode(lasting)).hexdigest()[:16]
    held, retried = (dumps_by_value(each) if each else b"" for each in (references, retry_on))
    parts = FunctionParts(
        folders, modules, pickled, PYTHON, held, retried, has_lists, assigned, has_several
    )
    return StoredFunction(zlib.compress(msgspec.msgpack.encode(parts), 1), program)


def decode_parts(stored: bytes) -> FunctionParts:
    """Raises PythonMismatch for a function of another Python, which would crash this one."""
    parts = msgspec.msgpack.decode(zlib.decompress(stored), type=FunctionParts)
    # Earlier releases stored no version, but among the folders an archive that is named after it.
    archives = filter(None, map(_ARCHIVE.search, parts.folders))
    check_python(parts.python or next((f"3.{each[1].decode()}" for each in archives), PYTHON))
    return parts


def load_function(stored: bytes) -> Any:
    """The function, or the class; raises PythonMismatch, and what its modules raise."""
    global _loading
    parts = decode_parts(stored)
    folders = [*map(os.fsdecode, parts.folders)]
    _check_folders(folders)
    # First: Ray has put there those of the program that started the coordinator.
    sys.path[:] = dict.fromkeys([*folders, *sys.path])
    import_from(parts.modules)
    _loading = True
    try:
        for each in parts.assignments:
            each.apply()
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
    found: dict[str, type] = {}
    references: list[Any] = []

    class Pickler(cloud_pickler()):  # type: ignore[misc]
        def reducer_override(self, part: Any) -> Any:
            if isinstance(part, type) and classes.needs_definition(part):
                found[part.__qualname__] = part
            elif is_ray_reference(part):
                references.append(part)
            return super().reducer_override(part)

    Pickler(io.BytesIO()).dump(code)
    return found, references


def _check_folders(folders: list[str]) -> None:
    """Raise an error if the program ran in a copy of its files that has ended with its Ray.

    The next job may have uploaded the same files, but the function has paths into the old copy.
    """
    here = {found[2]: found[1] for found in map(_RAY_COPY.search, sys.path) if found}
    for folder in folders:
        found = _RAY_COPY.search(folder)
        if found and here.get(found[2], found[1]) != found[1] and not os.path.isdir(folder):
            raise FileNotFoundError(
                "the files of its Ray job were lost when Ray stopped: call map again"
            )
