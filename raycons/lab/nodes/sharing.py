"""Finds the objects in a class body that simulated members share and change.

All members of a simulation live in one process, so such an object connects them without messages,
and survives their crashes. On Ray, each process has its own.
"""

import io
import itertools
import pickle
from contextlib import suppress
from enum import EnumType
from functools import cached_property
from types import FunctionType
from typing import Any
from weakref import WeakKeyDictionary

from raycons.lab.nodes.inspection import assigns, class_attributes
from raycons.lab.nodes.journal import PersistentField
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.node import Node
from raycons.lab.nodes.values import SCALARS, are_frozen

# An object that keeps the first value that it gets changes only in the first run of a process.
_changed: WeakKeyDictionary[type[Node], dict[str, int]] = WeakKeyDictionary()  # ids by name


class SharedObjects:
    """The state of a class body. Create it before the handlers run."""

    def __init__(self, protocol: type[Node]) -> None:
        self._protocol = protocol
        self._changed = _changed.setdefault(protocol, {})
        self._names: set[str] = set()  # to remark on
        self._before: dict[str, tuple[Any, bytes | None]] | None = None
        self.resume()

    def resume(self) -> None:
        """Watch for changes from now on."""
        if self._before is not None:
            return
        self._before = {}
        for name, value in class_attributes(self._protocol).items():
            if self._changed.get(name) == id(value):
                self._names.add(name)
            elif not isinstance(value, PersistentField):
                self._before[name] = value, _fingerprint(value)

    def pause(self) -> None:
        """Ignore any further changes until `resume`."""
        self._compare()
        self._before = None

    def remarks(self) -> dict[str, str]:
        """A remark on each object that this run or an earlier one has changed, by topic."""
        self._compare()
        protocol = self._protocol
        return {
            f"shared {name}": f"{protocol.__name__}.{name} changed during a run. All simulated "
            "members share it, even across crashes, but on Ray each has its own. Create it in "
            f"on_start, as self.{name}."
            for name in sorted(self._names)
        }

    def _compare(self) -> None:
        if not self._before:
            return
        now = class_attributes(self._protocol)
        for name, (value, fingerprint) in self._before.items():
            is_replaced = now.get(name) is not value and (
                name in self._changed or assigns(self._protocol, name)
            )
            if is_replaced or _fingerprint(value) != fingerprint:
                self._names.add(name)
                self._changed[name] = id(now.get(name))


def _fingerprint(value: Any) -> bytes | None:
    """Bytes that change with the value's state. They are never unpickled."""
    if type(value) in SCALARS or isinstance(value, EnumType):
        return None
    with suppress(NodeError, RecursionError):  # a large table would slow every run down
        if type(value) in (tuple, frozenset) and are_frozen((value,)):
            return None
    if isinstance(value, type):
        value = class_attributes(value)
    try:
        _StatePickler(file := io.BytesIO()).dump(value)
    except RecursionError, pickle.PicklingError:
        return None
    return file.getvalue()


class _StatePickler(pickle.Pickler):
    """Writes only the identity of code, of nodes, and of objects that cannot be pickled."""

    def reducer_override(self, value: Any) -> Any:
        if value is str:
            return NotImplemented
        if isinstance(value, itertools.count):
            return str, (repr(value),)
        if isinstance(value, type | FunctionType | Node):
            return str, (id(value),)
        try:
            parts = value.__reduce_ex__(4)
        except Exception:  # noqa: BLE001 (each library refuses in its own way)
            return str, (id(value),)
        if isinstance(parts, str):
            return str, (parts,)
        _, arguments, state, items, pairs = (*parts, None, None, None)[:5]
        if isinstance(state, dict):  # filling a cache changes nothing
            state = {
                name: each
                for name, each in state.items()
                if not isinstance(getattr(type(value), str(name), None), cached_property)
            } or None
        return str, (), (arguments, state), items, pairs
