"""Loads a pickle in a member, with other classes and functions than those that it names."""

import io
import pickle
from collections.abc import Callable
from functools import reduce
from typing import Any

from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.determinism import sets
from raycons.runtime.objects.determinism.variables import MAKE_FUNCTION, make_function
from raycons.runtime.serialization import iterators

Replace = Callable[[str, str], Any]  # what to use instead of a module's global, or None

_ORDERING_NAMES = b"set" + pickle.MEMOIZE, MAKE_FUNCTION.encode()


def needs_ordering(data: bytes) -> bool:
    """Whether a pickle may have a set, the class `set`, or a function that may use it."""
    return sets.may_contain_set(data) or any(name in data for name in _ORDERING_NAMES)


def unpickle(
    data: bytes,
    table: ClassTable,
    replace: Replace | None = None,
    *,
    orders_sets: bool = False,
    defines_code: bool = False,
) -> Any:
    """The value of a pickle; with `orders_sets`, it has `sets` in place of the builtin ones.

    Ordering needs Python's slow unpickler. So the fast one first finds out whether there is a set,
    unless the pickle `defines_code`, which must happen only once.
    """
    fast = _Unpickler(_Reader(data), fix_imports=False)
    is_slow = iterators.may_contain_iterator(data)
    fast.replace, fast.orders_sets = replace, orders_sets
    may_have_set = orders_sets and sets.may_contain_set(data)
    with table.reading():
        if not (is_slow or (may_have_set and defines_code)):
            value = fast.load()
            if not may_have_set or {set, frozenset}.isdisjoint(
                map(type, fast.memo.copy().values())
            ):
                return value
        return (sets if may_have_set else iterators).loads(data, fast.find_class)


class _Unpickler(pickle.Unpickler):
    replace: Replace | None
    orders_sets: bool

    def find_class(self, module: str, name: str) -> Any:
        if self.replace is not None and (found := self.replace(module, name)) is not None:
            return found
        if self.orders_sets and module == "builtins" and name in sets.BY_NAME:
            return sets.BY_NAME[name]
        if self.orders_sets and name == MAKE_FUNCTION and module.startswith("cloudpickle."):
            return make_function
        # Before it has read the protocol, the base class does not understand a dotted name.
        first, *others = name.split(".")
        return reduce(getattr, others, super().find_class(module, first))


class _Reader(io.BytesIO):
    """Pickle calls `read` for every 64 KiB, and other threads can run during Python code."""

    def read(self, size: int | None = -1, /) -> bytes:
        return super().read(size)
