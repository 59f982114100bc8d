"""Pickles a value with all of the program's modules that it needs, for hosts without the files.

Most travel by value, as they are in memory. Two kinds travel as their text, with the values that
the program has assigned in them: the modules that a function imports when it runs, and those that
pickle refuses, for example because of a lock.
"""

import io
import pickle
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.serialization.pickles import DeferredCall
from raycons.runtime.user_code.by_value import CodePickler, in_modules
from raycons.runtime.user_code.fingerprint import fingerprint
from raycons.runtime.user_code.imports import imported_modules
from raycons.runtime.user_code.module_text import loaded_spec
from raycons.runtime.user_code.program import can_be_copied
from raycons.runtime.user_code.reach import Reach, Tracer
from raycons.runtime.user_code.snapshot import take_snapshot
from raycons.runtime.user_code.stored_modules import (
    StoredAssignment,
    StoredModule,
    import_from,
    stored_modules,
)

_loaded: dict[str, StoredModule] = {}  # those of the last bundle; a Ray worker can get several


def runtime_imports(code: Any) -> set[str]:
    """The names of the modules that a class or function imports only when it runs."""
    reach = Reach()
    fingerprint(code, partial(Tracer, reach))
    return reach.imports


def dumps_bundle(value: Any, code: Any, modules: Collection[str]) -> bytes:
    """Pickle a value that uses `code`, with these modules by value even if they are installed.

    `pickle.loads` reads the result. Raises what pickle raises.
    """
    prefixes = tuple(f"{name}." for name in modules)

    def is_named(name: str) -> bool:
        return f"{name}.".startswith(prefixes)

    texts = imported_modules(runtime_imports(code))
    try:
        pickled, _ = _dumps(
            value, lambda name: is_named(name) or (can_be_copied(name) and name not in texts)
        )
    except TypeError, pickle.PicklingError:
        pickled, imports = _dumps(value, is_named)
        if not _namesakes().isdisjoint(others := imported_modules(imports)):
            raise  # their text would import the wrong one
        texts |= others
    if not texts:
        return pickled
    assignments = [it for it in take_snapshot(code).contents.assignments if it.module in texts]
    return pickle.dumps(DeferredCall(_load, dict(stored_modules(texts)), assignments, pickled))


def _dumps(value: Any, is_by_value: Callable[[str], bool]) -> tuple[bytes, set[str]]:
    """The pickle, and the modules that its reader must have."""
    pickler = CodePickler(file := io.BytesIO(), in_modules(is_by_value))
    pickler.dump(value)
    return file.getvalue(), pickler.imports


def _namesakes() -> set[str]:
    """The names under which this process has imported more than one module."""
    specs = filter(None, map(loaded_spec, sys.modules.keys() - {MAIN}))
    return {spec.name for spec in specs if loaded_spec(spec.name) is not spec}


def _load(
    modules: Mapping[str, StoredModule], assignments: Sequence[StoredAssignment], pickled: bytes
) -> Any:
    if modules != _loaded:
        for name in _loaded:
            sys.modules.pop(name, None)
        _loaded.clear()
        _loaded.update(modules)
    import_from(_loaded)
    for each in assignments:
        each.apply()
    return pickle.loads(pickled)
