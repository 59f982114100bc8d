"""The function of a batch as it is stored, with the directories where its program finds modules."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import Any

import msgspec

from raycons.client.classes import adopt_classes
from raycons.client.pickles import loads


def makes_function(code: Any) -> bool:
    """Whether this is a class, perhaps with its arguments, whose instances can be called.

    >>> from operator import itemgetter
    >>> makes_function(partial(itemgetter, 0)), makes_function(int), makes_function(abs)
    (True, False, False)
    """
    kind = code.func if isinstance(code, partial) else code
    return isinstance(kind, type) and any("__call__" in vars(each) for each in kind.__mro__)


def stored_function(pickled: bytes) -> bytes:
    """What to store for a pickled function of this program.

    Functions are pickled by value. But a module that they use may have what cannot be pickled, such
    as a connection, and is then imported by its name.
    """
    folders = [os.path.abspath(folder or ".") for folder in (*sys.path[:1], "")]
    return msgspec.msgpack.encode(([*dict.fromkeys(folders)], pickled))


def load_function(stored: bytes) -> Any:
    """The function, or the class; raises what its modules raise."""
    folders, pickled = msgspec.msgpack.decode(stored, type=tuple[list[str], bytes])
    sys.path += [folder for folder in folders if folder not in sys.path]  # as Ray's own tasks do
    function = loads(pickled)
    adopt_classes(function)
    return function
