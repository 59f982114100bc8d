"""Notices that a query has changed the object, without running any of the user's code.

Each query gets a check of the object's fields, and of the lengths of the containers in them. A
deeper check gets a small share of the time, which is enough for all queries at a modest rate. If it
finds an object of a library, such as an LRU cache, every query gets it: the members don't compare
these objects, so nothing else would notice. A member also notices any `defaultdict` that grows,
however deep it is.
"""

import pickle
import sys
import threading
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from operator import is_
from random import Random
from types import MemberDescriptorType
from typing import Any, cast

from raycons.runtime.objects.classes import COPIES
from raycons.runtime.objects.determinism.substitutes import set_builtin_attribute
from raycons.runtime.objects.digests import ATOMS
from raycons.runtime.objects.saving.threads import is_array
from raycons.runtime.user_code.by_value import CODE
from raycons.runtime.user_code.program import may_be_missing

MAX_PARTS = 2000  # of a deeper check
MAX_ITEMS = 100  # of one container, likewise
BURST_S = 2.0  # of pauses that may be made up for later
PAUSE_RATIO = 100  # the time between two deeper checks, as a multiple of the time that one takes

_SIZED = dict, list, set, deque, bytearray
_CONTAINERS = dict, list, set, deque, tuple
_PICKLING = "__reduce__", "__reduce_ex__", "__getstate__"
_real_missing = defaultdict.__missing__

Outline = tuple[list[Any], list[int]]  # some parts of the object, and the lengths of containers


class _Grown(threading.local):
    mappings: dict[int, Any] | None = None  # by `id`, while this thread runs a query


_grown = _Grown()


def watch_defaultdicts() -> None:
    """Have every `defaultdict` of this process report when it adds a key."""

    def missing(mapping: Any, key: Any) -> Any:
        value = _real_missing(mapping, key)
        if _grown.mappings is not None:
            _grown.mappings[id(mapping)] = mapping
        return value

    set_builtin_attribute(defaultdict, "__missing__", missing)


class MutationCheck:
    """For one copy of the object.

    Args:
        value: the object.
        variables: the globals and class attributes that are data, each with its namespace.
        now: a clock.
    """

    def __init__(
        self,
        value: Any,
        variables: Sequence[tuple[Mapping[str, Any], str]],
        now: Callable[[], float],
    ) -> None:
        self._value, self._variables, self._now = value, variables, now
        self._slots = _slots_of(type(value))
        self._has_dict = hasattr(value, "__dict__")
        self._checked: set[str] = set()  # the methods that have had a deeper check
        self._deeper_at = 0.0
        self._outline: Outline | None = None  # before the query
        self._is_deep = self._has_library = False
        self._is_transparent: dict[type, bool] = {}

    def begin(self, methods: set[str]) -> None:
        """Call this before these queries or conditions run, and `has_changed` after it."""
        began = self._now()
        is_deep = self._has_library or began >= self._deeper_at or not methods <= self._checked
        if is_deep and (self._outline is None or not self._is_deep):
            self._outline = self._deep()
        if is_deep:
            self._checked |= methods
        elif self._outline is None or self._is_deep:
            self._outline = self._shallow()
        self._is_deep, _grown.mappings = is_deep, {}

    def has_changed(self) -> bool:
        grown, _grown.mappings = _grown.mappings, None
        parts, lengths = cast(Outline, self._outline)
        if self._is_deep:
            began = self._now()
            new_parts, new_lengths = self._deep()
            pause_s = 2 * PAUSE_RATIO * (self._now() - began)
            self._deeper_at = min(max(self._deeper_at, began - BURST_S), began) + pause_s
        else:
            new_parts, new_lengths = self._shallow()
        is_same = lengths == new_lengths and all(map(is_, parts, new_parts))  # noqa: B912
        if not is_same:
            self._outline = None
        return not is_same or (_any_survives(grown) if grown else False)

    def forget(self) -> None:
        """A call is about to change the object. Until then, one outline serves many queries."""
        self._outline = None

    def _shallow(self) -> Outline:
        value = self._value
        parts = [value, *value.__dict__.values()] if self._has_dict else [value]
        if self._variables:
            parts += [owner.get(name) for owner, name in self._variables]
        if self._slots:
            parts += _slot_values(value, self._slots)
        lengths = [len(it) for it in parts if type(it) not in ATOMS and isinstance(it, _SIZED)]
        lengths.append(len(parts))
        return parts, lengths

    def _deep(self) -> Outline:
        parts, lengths = self._shallow()
        seen = {id(self._value)} if not isinstance(self._value, _CONTAINERS) else set()
        for part in parts:  # the loop appends to it
            if len(parts) > MAX_PARTS:
                break
            if type(part) not in ATOMS and id(part) not in seen:
                seen.add(id(part))
                before = len(parts)
                parts += self._contents(part, lengths)
                lengths.append(len(parts) - before)
        return parts, lengths

    def _contents(self, part: Any, lengths: list[int]) -> list[Any]:
        kind, found = type(part), list[Any]()
        if base := next((it for it in (OrderedDict, *_CONTAINERS) if issubclass(kind, it)), None):
            container: Any = base
            lengths.append(container.__len__(part))
            found += islice(container.__iter__(part), MAX_ITEMS)
            if issubclass(kind, dict):
                found += islice(container.__reversed__(part), 1)  # where a cache moves its hits
                found += islice(dict.values(part), MAX_ITEMS)
        if (state := _hidden_state(part)) is not None:
            lengths.append(hash(state))
            self._has_library |= not is_array(part)
        if kind not in self._is_transparent:
            self._is_transparent[kind] = _is_transparent(kind)
            self._has_library |= self._is_transparent[kind] and kind not in COPIES
        if self._is_transparent[kind]:
            with suppress(AttributeError):
                found += object.__getattribute__(part, "__dict__").values()
            found += _slot_values(part, _slots_of(kind))
        return found


def _hidden_state(part: Any) -> Any:
    """That of a random number generator, or the contents of a small array; else None."""
    if type(part) is Random:
        return part.getstate()
    if is_array(part):
        return (
            part.tobytes() if type(part).__module__ == "numpy" and part.size < MAX_PARTS else None
        )
    if str(type(part).__module__).startswith("numpy.random") and hasattr(part, "random"):
        return pickle.dumps(part)
    return None


def _is_transparent(kind: type) -> bool:
    """Whether its attributes are state. A library's own pickling may leave out a cache."""
    if issubclass(kind, CODE) or not (kind in COPIES or may_be_missing(str(kind.__module__))):
        return False
    return kind in COPIES or all(getattr(kind, it) is getattr(object, it) for it in _PICKLING)


def _slots_of(kind: type) -> list[Any]:
    own = (vars(each) for each in kind.__mro__ if "__slots__" in vars(each))
    slots = (it for each in own for it in each.values() if type(it) is MemberDescriptorType)
    return [it for it in slots if it.__name__ != "_order"]  # that of `sets` may be rebuilt


def _slot_values(value: Any, slots: Iterable[Any]) -> list[Any]:
    found = []
    for slot in slots:
        with suppress(AttributeError):
            found.append(slot.__get__(value))
    return found


def _any_survives(mappings: dict[int, Any]) -> bool:
    """Whether something else refers to one of them, so that it was not the query's own."""
    while unused := [key for key in mappings if sys.getrefcount(mappings[key]) <= 2]:
        for key in unused:
            del mappings[key]
    return bool(mappings)
