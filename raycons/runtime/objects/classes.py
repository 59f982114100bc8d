"""Sends a program's classes to the members by value, and pickles values that use them by name.

A member may be unable to import the program's modules, or have another version of them. So it gets
the code as a *bundle*: a pickle with the classes and functions from the program's own files.
Installed packages are imported as usual.

Arguments, results and snapshots contain only the names of such classes, which each reader looks up
in its `ClassTable`. So a new version of the code can load an old object, a caller gets instances of
its own classes, and members that share a process share no class.
"""

from __future__ import annotations

import contextlib
import functools
import io
import os
import pickle
import sys
import threading
from collections.abc import Callable, Container, Iterable, Iterator
from enum import Enum
from importlib.util import find_spec
from types import FunctionType, ModuleType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]

from raycons.errors import PythonMismatch
from raycons.runtime.serialization.bytecode import check_pickle_version, with_python_version
from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import MAIN, is_user_file, module_of
from raycons.runtime.serialization.pickles import reject_reference

PROTOCOL = 5
# A pickle without this byte refers to no class or function. Most arguments and results are such.
GLOBAL = pickle.STACK_GLOBAL[0]

_CACHED_FUNCTION = type(functools.cache(len))
_CODE = (type, FunctionType, ModuleType, _CACHED_FUNCTION)
_registering = threading.RLock()

Reducer = Callable[[type], Any]


class MissingClass(LookupError):
    """A pickle names a class that its reader lacks."""


class ClassTable:
    """The classes of some bundles, by their keys: "module:qualified name"."""

    def __init__(self, bundles: Iterable[bytes] = ()) -> None:
        self.bundles: list[bytes] = []  # those that have added a class
        self.by_key: dict[str, type] = {}
        self.aliases: dict[str, str] = {}  # the present key of a class, by an earlier one
        self._keys: dict[type, str] = {}
        self._unfilled: set[type] = set()
        for bundle in bundles:
            self.add(bundle)

    def add(self, bundle: bytes) -> Any:
        """Add the classes that the table lacks; returns the bundle's list of classes."""
        before = len(self.by_key)
        try:
            check_pickle_version(bundle)
        except PythonMismatch as error:
            raise PythonMismatch(
                f"{error}: a cluster with a replicated class needs the Python that created it; "
                "start it with that Python, and copy its data to a new cluster"
            ) from None
        kinds = self.loads(bundle)
        if len(self.by_key) > before or not self.bundles:
            self.bundles.append(bundle)
        return kinds

    def copy(self) -> ClassTable:
        """A table with the same classes, to which others can be added."""
        table = ClassTable()
        table.bundles, table.by_key, table._keys = [*self.bundles], {**self.by_key}, {**self._keys}
        table.aliases = self.aliases
        return table

    def find(self, key: str) -> type | None:
        """The class with this key. One program may run a file that another one imports."""
        if (kind := self.by_key.get(key) or self.by_key.get(self.aliases.get(key, ""))) is not None:
            return kind
        module, _, name = key.partition(":")
        if module != MAIN:
            return self.by_key.get(f"{MAIN}:{name}")
        return next((kind for at, kind in self.by_key.items() if at.endswith(f":{name}")), None)

    def succeed(self, old: ClassTable) -> None:
        """Take over from the table of the last version, whose classes the object still has.

        A class continues the one with the same name, even if it has moved. The table keeps the
        classes that the new code lacks.
        """
        for key in (*old.aliases, *old.by_key):
            name = getattr(old.find(key), "__name__", "")
            alike = [at for at, kind in self.by_key.items() if kind.__name__ == name]
            if len(alike := [at for at in alike if "#" not in at]) == 1 and key not in self.by_key:
                self.aliases[key] = alike[0]
        for bundle in old.bundles:
            self.add(bundle)

    def define(self, key: str, make: Callable[[], type]) -> type:
        """The class with this key; if there is none, a new one without attributes."""
        # Within the first bundle, a name in `__main__` and in a module are different classes.
        kind = self.find(key) if self.bundles else self.by_key.get(key)
        if kind is None:
            kind = self.by_key[key] = make()
            kind.__qualname__ = key.partition(":")[2].partition("#")[0]
            self._keys[kind] = key
            self._unfilled.add(kind)
        return kind

    def dump(self, value: Any, file: Any) -> None:
        """Write a pickle that has only the names of the table's classes."""
        _Pickler(file, self._reduce, None).dump(value)

    def dumps(self, value: Any) -> bytes:
        """As `dump`."""
        file = io.BytesIO()
        self.dump(value, file)
        return file.getvalue()

    def loads(self, data: bytes) -> Any:
        """The value of a pickle, with the table's classes. Raises MissingClass."""
        if GLOBAL not in data:
            return pickle.loads(data)
        with self.reading():
            return pickle.loads(data)

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Let the pickles that this thread loads use the table."""
        outer, _reading.table = _reading.table, self
        try:
            yield
        finally:
            _reading.table = outer

    def _reduce(self, kind: type) -> Any:
        key = self._keys.get(kind)
        return None if key is None else (_named, (key,))


def key_of(kind: type) -> str:
    """The key of a class in a table."""
    return f"{module_of(kind)}:{kind.__qualname__}"


def is_program_module(name: str) -> bool:
    """Whether a module is one of the program's own files, and not installed or part of raycons."""
    module = sys.modules.get(name)
    file, folders = getattr(module, "__file__", None), getattr(module, "__path__", None)
    return _is_in_program(name, file, folders)


def would_import_program(name: str) -> bool:
    """As `is_program_module`, for a top-level module that may not be imported yet."""
    if name in sys.modules or (spec := find_spec(name)) is None:
        return is_program_module(name)
    return _is_in_program(name, spec.origin, spec.submodule_search_locations)


def _is_in_program(name: str, file: str | None, folders: Iterable[str] | None) -> bool:
    if name.partition(".")[0] == "raycons":
        return False
    if file:
        return file.endswith(".py") and is_user_file(file)
    # A package without `__init__.py` has only folders.
    return {is_user_file(each) for each in folders or () if os.path.isdir(each)} == {True}


def is_program_class(kind: type) -> bool:
    """Whether members need the definition of a class."""
    return is_program_module(kind.__module__) or needs_definition(kind)


def bundle_of(kinds: list[type], found: list[Any] | None = None) -> bytes:
    """A bundle with these classes, and all code of the program that they use.

    Appends the classes and functions in it to `found`.
    """
    file = io.BytesIO()
    _BundlePickler(file, [] if found is None else found).dump(kinds)
    return with_python_version(file.getvalue())


def dumps_for_members(value: Any, known: Container[str], found: list[type] | None = None) -> bytes:
    """A program's pickle for members that have the `known` classes; it defines the others.

    With `found`, it defines no class, and appends them to that list instead.
    """

    def reduce(kind: type) -> Any:
        if not is_program_class(kind):
            return None
        key = key_of(kind)
        if found is not None:
            found.append(kind)
        elif key not in known:
            return _defined, (key, _bundle_of_one(kind))
        return _named, (key,)

    file = io.BytesIO()
    _Pickler(file, reduce, is_program_module).dump(value)
    return file.getvalue()


def may_define_classes(data: bytes) -> bool:
    """Whether loading a pickle of `dumps_for_members` may add classes to the table."""
    return _defined.__name__.encode() in data


@functools.lru_cache(maxsize=256)
def _bundle_of_one(kind: type) -> bytes:
    return bundle_of([kind])


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Lets `reduce` replace classes, and pickles the code of the `by_value` modules by value."""

    def __init__(self, file: Any, reduce: Reducer, by_value: Callable[[str], bool] | None) -> None:
        super().__init__(file, PROTOCOL)
        self._reduce = reduce
        self._by_value = by_value
        self._plain: set[type] = set()

    def reducer_override(self, part: Any) -> Any:
        """See pickle.Pickler."""
        if type(part) in self._plain:
            return NotImplemented
        if type(part) is functools.cached_property:  # before Python 3.12, it has a lock
            return functools.cached_property, (part.func,), {"attrname": part.attrname}
        if not isinstance(part, _CODE):
            reject_reference(part)
            self._plain.add(type(part))
            return NotImplemented
        if isinstance(part, type) and (reduced := self._reduce(part)) is not None:
            return reduced
        return self._reduce_code(part)

    def _reduce_code(self, part: Any) -> Any:
        name = part.__name__ if isinstance(part, ModuleType) else str(part.__module__)
        is_own = self._by_value is not None and self._by_value(name)
        if isinstance(part, _CACHED_FUNCTION) and (is_own or name == MAIN):
            return _cached, (part.__wrapped__, part.cache_parameters())
        with _pickled_by_value(name) if is_own else contextlib.nullcontext():
            if isinstance(part, ModuleType):
                make, (_, *contents) = self.dispatch_table[ModuleType](part)
                # As its state, the contents may refer back to the module.
                return (make, (name, {}), *contents) if contents else (make, (name,))
            return super().reducer_override(part)


class _BundlePickler(_Pickler):
    """Pickles classes so that a reader creates each once per table, not once per process."""

    def __init__(self, file: Any, found: list[Any]) -> None:
        super().__init__(file, lambda _: None, is_program_module)
        self._found = found
        self._by_key: dict[str, type] = {}

    def _reduce_code(self, part: Any) -> Any:
        reduced = super()._reduce_code(part)
        if reduced is NotImplemented or len(reduced) < 6:  # not a definition with a state
            return reduced
        self._found.append(part)
        if not isinstance(part, type):
            return reduced
        make, (*arguments, _tracking_id, extra), state, _, _, set_state = reduced
        if vars(part).get("__slots__") and isinstance(arguments[3], dict):
            arguments[3] = {**arguments[3], "__slots__": part.__slots__}  # type: ignore[attr-defined]
        if issubclass(part, Enum):  # cloudpickle keeps only the values of its members
            members = {
                each.name: {name: field for name, field in vars(each).items() if name[-1] != "_"}
                for each in part
            }
            set_state, state = _fill_enum, (set_state, state, members)
        key = key_of(part)
        if self._by_key.setdefault(key, part) is not part:
            key += f"#{len(self._found)}"  # as for the base of `class Bank(Bank)`
        return (
            _skeleton,
            (key, make, *arguments, None, extra),
            (set_state, state),
            None,
            None,
            _fill,
        )


@contextlib.contextmanager
def _pickled_by_value(name: str) -> Iterator[None]:
    with _registering, contextlib.ExitStack() as stack:
        if name not in cloudpickle.list_registry_pickle_by_value():
            cloudpickle.register_pickle_by_value(sys.modules[name])
            stack.callback(cloudpickle.unregister_pickle_by_value, sys.modules[name])
        yield


class _Reading(threading.local):
    table: ClassTable | None = None


_reading = _Reading()


def _table() -> ClassTable:
    assert _reading.table is not None, "only a ClassTable can load this pickle"
    return _reading.table


# Stored pickles have the names of the following functions.


def _named(key: str) -> type:
    kind = _table().find(key)
    if kind is None:
        raise MissingClass(f"there is no class {key}")
    return kind


def _defined(key: str, bundle: bytes) -> type:
    kind: type = _table().find(key) or _table().add(bundle)[0]
    return kind


def _skeleton(key: str, make: Callable[..., type], *arguments: Any) -> type:
    return _table().define(key, lambda: make(*arguments))


def _fill(kind: type, state: tuple[Callable[[type, Any], object], Any]) -> None:
    if kind in _table()._unfilled:
        _table()._unfilled.remove(kind)
        state[0](kind, state[1])


def _fill_enum(kind: type[Enum], state: tuple[Any, Any, dict[str, dict[str, Any]]]) -> None:
    set_state, attributes, members = state
    set_state(kind, attributes)
    for name, fields in members.items():
        vars(kind[name]).update(fields)


def _cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)
