"""Recognizes an object that only one thread, or only one process, may use.

A member restores its object on another thread than the one that runs the calls. But a SQLite
connection belongs to the thread that opened it. A member also pickles its object in a forked
process, but shared memory keeps changing there.
"""

import gc
import mmap
import sys
from typing import Any

from raycons.runtime.user_code.by_value import CODE

MAX_PARTS = 20_000  # a connection is near the top of the object, and the search blocks the loop
MAX_ITEMS = 1000  # of one container


def is_bound_to_thread(value: Any) -> bool:
    """Whether the object holds a SQLite connection, also within a library's object."""
    sqlite = sys.modules.get("sqlite3")
    return sqlite is not None and _holds(value, sqlite.Connection)


def is_bound_to_process(value: Any) -> bool:
    """Whether the object holds mapped memory, as a `numpy.memmap` does."""
    return _holds(value, mmap.mmap)


def is_array(value: Any) -> bool:
    """Whether this is an array of numpy."""
    return (numpy := sys.modules.get("numpy")) is not None and isinstance(value, numpy.ndarray)


def is_mapped(array: Any) -> bool:
    """Whether an array is a view of mapped memory. The garbage collector cannot see its `base`."""
    while (
        owner := getattr(array, "obj" if type(array) is memoryview else "base", None)
    ) is not None:
        array = owner
    return isinstance(array, mmap.mmap)


def _holds(value: Any, wanted: type) -> bool:
    parts, seen = [value], {id(value)}
    for part in parts:  # the loop appends to it
        kind = type(part)
        if issubclass(kind, wanted) or (wanted is mmap.mmap and is_array(part) and is_mapped(part)):
            return True
        is_large = kind in (dict, list, set, tuple) and len(part) > MAX_ITEMS
        if len(parts) < MAX_PARTS and not (is_large or issubclass(kind, CODE)):
            found = {id(each): each for each in gc.get_referents(part)[:MAX_ITEMS]}
            parts += [each for key, each in found.items() if key not in seen]
            seen.update(found)
    return False
