"""The classes that pickles refer to by name.

A member may be unable to import the program's modules, or have another version of them. So it gets
the code as a *bundle*, a pickle with the program's classes and functions; see `bundles`.

Arguments, results and snapshots contain only the names of such classes, which each reader looks up
in its `ClassTable`. So a new version of the code can load an old object, a caller gets instances of
its own classes, and members that share a process share no class.
"""

import contextlib
import functools
import pickle
import threading
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from typing import Any
from weakref import WeakSet

from raycons.runtime.serialization import iterators
from raycons.runtime.serialization.bytecode import check_pickle_version
from raycons.runtime.serialization.origins import MAIN, module_of

# A pickle without this byte refers to no class or function. Most arguments and results are such.
GLOBAL = pickle.STACK_GLOBAL[0]

COPIES: WeakSet[type] = WeakSet()  # the classes of all tables in this process


class MissingClass(LookupError):
    """A pickle names a class that its reader lacks."""


class ClassTable:
    """The classes of some bundles, by their keys: "module:qualified name"."""

    is_strict = False  # whether a stored value must keep its name; see `names`

    def __init__(self, bundles: Iterable[bytes] = ()) -> None:
        self.bundles: list[bytes] = []  # those that have added a class
        self.by_key: dict[str, type] = {}
        self.keys: dict[type, str] = {}
        self.aliases: dict[str, str] = {}  # the present key of a class, by an earlier one
        self.distinct: set[str] = set()  # keys that never stand for a class of another module
        self._unfilled: set[type] = set()
        for bundle in bundles:
            self.add(bundle)

    def add(self, bundle: bytes) -> Any:
        """Add the classes that the table lacks; returns the bundle's list."""
        before = len(self.by_key)
        check_pickle_version(bundle)
        contents = self.load_bundle(bundle)
        if len(self.by_key) > before or not self.bundles:
            self.bundles.append(bundle)
        return contents

    def load_bundle(self, bundle: bytes) -> Any:
        """The list in a bundle."""
        return self.loads(bundle)

    def find(self, key: str) -> type | None:
        """The class with this key. One program may run a file that another one imports."""
        kind = self.by_key.get(key) or self.by_key.get(self.aliases.get(key, ""))
        if kind is not None or key in self.distinct:
            return kind
        module, _, name = key.partition(":")
        if module != MAIN:
            return self.by_key.get(f"{MAIN}:{name}")
        return next((kind for at, kind in self.by_key.items() if at.endswith(f":{name}")), None)

    def define(self, key: str, make: Callable[[], type]) -> type:
        """The class with this key; if there is none, a new one without attributes."""
        # Within the first bundle, a name in `__main__` and in a module are different classes.
        kind = self.find(key) if self.bundles else self.by_key.get(key)
        if kind is None:
            kind = self.by_key[key] = make()
            kind.__qualname__ = key.partition(":")[2].partition("#")[0]
            self.keys[kind] = key
            self._unfilled.add(kind)
            COPIES.add(kind)
        return kind

    def find_imported(self, key: str) -> type | None:
        """The class with this key in the package of the replicated class, if that is imported."""
        return None

    def lookup(self, key: str) -> Any:
        """The function or module with this key, or None."""
        return None

    def namespace(self, key: str) -> dict[str, Any]:
        """The global variables with this key; see `determinism.variables`."""
        return {}

    def note_renamed(self, value: object, what: str) -> None:
        """An enum member or a record's class has taken the place of a name that is gone."""

    def loads(self, data: bytes) -> Any:
        """The value of a pickle, with the table's classes. Raises MissingClass."""
        if GLOBAL not in data:
            return pickle.loads(data)
        with self.reading():
            return (iterators.loads if iterators.may_contain_iterator(data) else pickle.loads)(data)

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Let the pickles that this thread loads use the table."""
        outer, _reading.table = _reading.table, self
        try:
            yield
        finally:
            _reading.table = outer


def key_of(code: Any) -> str:
    """The key of a class or function in a table."""
    return f"{module_of(code)}:{code.__qualname__}"


def may_define_classes(data: bytes) -> bool:
    """Whether loading a caller's pickle may add classes to the table."""
    return _defined.__name__.encode() in data


class _Reading(threading.local):
    table: ClassTable | None = None


_reading = _Reading()


def current_table() -> ClassTable:
    """The table with which this thread is loading a pickle."""
    assert _reading.table is not None, "only a ClassTable can load this pickle"
    return _reading.table


# Stored pickles have the names of the following functions.


def _named(key: str) -> type:
    kind = current_table().find(key)
    if kind is None:
        raise MissingClass(f"there is no class {key}")
    return kind


def _defined(key: str, bundle: bytes) -> type:
    kind: type = current_table().find(key) or current_table().add(bundle)[0]
    return kind


def _defined_apart(key: str, bundle: bytes) -> type:
    if key not in current_table().aliases:
        current_table().distinct.add(key)
    return _defined(key, bundle)


def _namespace(key: str) -> dict[str, Any]:
    return current_table().namespace(key)


def _skeleton(key: str, make: Callable[..., type], *arguments: Any) -> type:
    return current_table().define(key, lambda: make(*arguments))


def _fill(kind: type, state: tuple[Callable[[type, Any], object], Any]) -> None:
    if kind in current_table()._unfilled:
        current_table()._unfilled.remove(kind)
        state[0](kind, state[1])


def _fill_enum(kind: type[Enum], state: tuple[Any, Any, dict[str, dict[str, Any]]]) -> None:
    set_state, attributes, members = state
    set_state(kind, attributes)
    for name, fields in members.items():
        vars(kind[name]).update(fields)


def _cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    """Only pickles of 0.9.0 have this name."""
    return functools.lru_cache(**parameters)(function)
