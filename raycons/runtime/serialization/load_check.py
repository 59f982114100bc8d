"""Finds out whether a pickle can be loaded, before a program depends on it.

Many values can be pickled, but not loaded. An exception whose `__init__` has two parameters is one.
The only test is to load the value. That runs code of its classes, and mostly takes about as long as
to pickle it.
"""

import pickle
import time
from collections.abc import Callable, Set
from functools import lru_cache
from inspect import isfunction
from typing import Any

from raycons.runtime.serialization.origins import is_user_file
from raycons.runtime.serialization.pickles import loads

SMALL_BYTES = 16 << 10  # loading so much takes far less time than storing it
SLOW_S = 0.01  # loading for so long takes more time than storing

# The methods that decide how an object is loaded.
_HOOKS = (
    *("__reduce__", "__reduce_ex__", "__getstate__", "__getnewargs__", "__new__", "__setstate__"),
    *("__getattr__", "__setattr__", "__hash__", "__setitem__", "append", "extend"),
)


class LoadCheck:
    """Loads pickles on trial, but no large or slow one whose classes have passed before."""

    def __init__(self, load: Callable[[bytes], Any] = loads) -> None:
        self._load = load
        self._passed: set[type] = set()
        self._slow_trials: dict[frozenset[type], int] = {}  # how many in a row, by their classes

    def check(self, data: bytes, kinds: Set[type]) -> None:
        """Raise UnpicklingError if the pickle cannot be loaded.

        `kinds` are the types of the objects in it, except numbers, strings and plain containers.

        >>> error = UnicodeDecodeError("ascii", b"", 0, 1, "no text")
        >>> error.args = ()
        >>> LoadCheck().check(pickle.dumps(error), {UnicodeDecodeError})
        Traceback (most recent call last):
        _pickle.UnpicklingError: it can be pickled, but not loaded: TypeError: function takes ...
        """
        if not kinds or (len(data) > SMALL_BYTES and kinds <= self._passed):
            return
        # A `__setstate__` may read a model or connect to a server. One slow trial may be chance.
        group = frozenset(kinds)
        if self._slow_trials.get(group, 0) >= 2 or any(map(_has_finalizer, kinds)):
            return
        started = time.monotonic()
        try:
            self._load(data)
        except Exception as error:
            raise pickle.UnpicklingError(
                f"it can be pickled, but not loaded: {type(error).__name__}: {error}"
            ) from error
        if len(data) > SMALL_BYTES:
            self._passed.update(filter(_loads_alike, kinds))
        before = self._slow_trials.pop(group, 0)
        is_slow = time.monotonic() - started > SLOW_S
        if is_slow and not any(issubclass(kind, BaseException) for kind in kinds):
            self._slow_trials[group] = before + 1


@lru_cache(maxsize=1024)
def _has_finalizer(kind: type) -> bool:
    """Whether the end of a copy may release what the original still uses, such as a file."""
    method = getattr(kind, "__del__", None)
    return (
        isfunction(method)
        and is_user_file(method.__code__.co_filename)
        and not str(method.__module__).startswith("raycons.")
    )


@lru_cache(maxsize=1024)
def _loads_alike(kind: type) -> bool:
    """Whether all objects of a class can be expected to load if one does."""
    if issubclass(kind, BaseException):  # its `args` must fit its `__init__`
        return False
    methods = filter(isfunction, (getattr(kind, name, None) for name in _HOOKS))
    # Dataclasses and named tuples generate theirs with `exec`, outside of any class.
    return not any(
        is_user_file(method.__code__.co_filename)
        and not method.__code__.co_qualname.startswith(("__", "<lambda>"))
        for method in methods
    )
