"""Finds the parts of a durable actor's state that share a mutable object.

Only one pickle can keep such an object whole. So fields that share one are stored together, and
any other sharing is refused. The search follows what pickle would store.
"""

import gc
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import tzinfo
from enum import Enum
from functools import lru_cache, partial
from logging import Logger
from pickle import HIGHEST_PROTOCOL
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from raycons.features.durable_actors.codec import FIXED
from raycons.features.durable_actors.maps import Map, is_entry_of
from raycons.runtime.user_code.program import is_user_class, package_of

_MAX_DEPTH = 100_000  # pickle fails earlier, but a faulty `__reduce__` must not hang the search
_CONSTANTS = (type, ModuleType, Enum, Logger, tzinfo, str, bytes, int, float)
_HOLDERS = (tuple, frozenset, FunctionType, MethodType, BuiltinFunctionType, partial, BaseException)


class _Role(NamedTuple):
    """What the search does with the objects of a type."""

    is_mutable: bool
    contents: Callable[..., Iterable[Any]] | None = None  # of any number of them


def sharing_groups(parts: Mapping[Any, Any], actor: Any) -> list[list[Any]]:
    """The keys of the parts that are connected by mutable objects, other than the actor.

    Entries of maps come last, under their stored keys. They count if a part holds their map.

    >>> job, constant = {"state": "waiting"}, ("a", 1)
    >>> sharing_groups({"all": {7: job}, "next": [job, constant], "other": [constant]}, None)
    [['all', 'next']]
    """
    if len(parts) < 2:
        return []
    alive: list[Any] = []  # `__reduce_ex__` creates objects, whose ids must not be reused
    owners: dict[int, Any] = {}
    groups: dict[Any, list[Any]] = {}
    maps: list[Map[Any, Any]] = []
    for key, value in parts.items():
        if type(key) is bytes and not any(is_entry_of(each, key) for each in maps):
            continue
        alive.append(found := _mutable_objects(value, actor, maps))
        groups[key] = [key]
        for other in {owners[each] for each in found.keys() & owners.keys()}:
            if (group := groups[other]) is not groups[key]:
                group += groups[key]
                groups |= dict.fromkeys(groups[key], group)
        owners |= dict.fromkeys(found, key)
    return [group for key, group in groups.items() if len(group) > 1 and group[0] == key]


def _mutable_objects(root: Any, actor: Any, maps: list[Map[Any, Any]]) -> dict[int, Any]:
    """By their ids; adds to `maps`. Goes level by level, so that containers cost no call each."""
    mutable: dict[int, Any] = {}
    immutable: dict[int, Any] = {}
    level = [root]
    for _ in range(_MAX_DEPTH):
        below: list[Any] = []
        for kind in {*map(type, level)} - FIXED:
            if (role := _role(kind)) is None:
                continue
            seen = mutable if role.is_mutable else immutable
            found: list[Any] = [each for each in level if type(each) is kind and each is not actor]
            new = dict(zip(map(id, found), found, strict=True))
            for known in new.keys() & seen.keys():
                del new[known]
            seen |= new
            if role.contents is not None:
                below += role.contents(*new.values())
            elif kind is Map:
                maps += new.values()
        if not (level := below):
            break
    return mutable


@lru_cache(maxsize=1024)
def _role(kind: Any) -> _Role | None:
    """None for a constant, which holds nothing mutable."""
    if kind in (list, dict, set):
        return _Role(True, gc.get_referents)
    if kind in (tuple, frozenset):
        return _Role(False, gc.get_referents)
    bases = {(package_of(str(each.__module__)), each.__name__) for each in kind.__mro__}
    package = package_of(str(kind.__module__))
    if kind is Map or ("torch", "Tensor") in bases:
        return _Role(True)
    if kind is object or issubclass(kind, _CONSTANTS) or package in ("raycons", "ray", "pyarrow"):
        return None
    if issubclass(kind, _HOLDERS) or _is_frozen(kind):
        return _Role(False, _all_reduced)
    if kind.__hash__ not in (None, object.__hash__) and not is_user_class(kind):
        return None  # a library's value, such as a date, a Decimal or a path
    if package in ("numpy", "pandas"):  # even deep copies of a DataFrame share their labels
        return _Role(True)
    hooks = ("__reduce_ex__", "__reduce__", "__getstate__")
    is_plain = is_user_class(kind) and all(getattr(kind, it) is getattr(object, it) for it in hooks)
    return _Role(True, gc.get_referents if is_plain else _all_reduced)


def _is_frozen(kind: Any) -> bool:
    """Whether this is a frozen class of dataclasses, attrs, pydantic or msgspec."""
    options = (getattr(kind, name, None) for name in ("__dataclass_params__", "__struct_config__"))
    return (
        any(getattr(each, "frozen", False) for each in options)
        or getattr(kind.__setattr__, "__name__", "") == "_frozen_setattrs"
        or (hasattr(kind, "__pydantic_fields__") and bool(kind.model_config.get("frozen")))
    )


def _all_reduced(*values: Any) -> list[Any]:
    return [part for value in values for part in _reduced(value)]


def _reduced(value: Any) -> Iterable[Any]:
    """What pickle stores of an object, without the dict that holds its attributes."""
    with suppress(Exception):  # pickle raises it again, if it matters
        if type(value) is FunctionType:  # a closure is pickled with its variables
            cells = value.__closure__ if "<" in value.__qualname__ else None
            return gc.get_referents(*cells or ())
        if hasattr(type(value), "__pydantic_fields__"):
            private, extra = value.__pydantic_private__ or {}, value.__pydantic_extra__ or {}
            return [*vars(value).values(), *private.values(), *extra.values()]
        reduced: Any = value.__reduce_ex__(HIGHEST_PROTOCOL)
        if type(reduced) is tuple:  # and not the name of a global
            parts: list[Any] = [*reduced, None, None, None]
            _, arguments, state, elements, items = parts[:5]
            attributes = state.values() if type(state) is dict else [state]
            return [*arguments, *attributes, *(elements or ()), *(items or ())]
    return ()
