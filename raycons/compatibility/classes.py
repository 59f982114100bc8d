"""Classes that keep their present path, although pickles name the released one.

`importing` usually gives a class its released `__module__` and `__qualname__`, which pickle stores.
But `inspect.getsource` searches that module's file for that name, and fails if the class was
renamed, or has moved without its module. Such a public class has the metaclass `Relocated`.
"""

import copyreg
from abc import ABCMeta
from typing import Any

RELEASED_PATHS: dict[type, str] = {}  # "module:name"; filled by `importing`


class Relocated(ABCMeta):  # so that a subclass can mix in an abstract class
    """The metaclass of a class that is pickled as a lookup of its released path."""


def released_name(kind: type) -> str:
    """Return the name that stored code versions have for any class."""
    path = RELEASED_PATHS.get(kind) if isinstance(kind, Relocated) else None
    return path.partition(":")[2] if path else kind.__name__


def _reduce(kind: Relocated) -> str | tuple[Any, ...]:
    from pkgutil import resolve_name

    if kind in RELEASED_PATHS:
        return resolve_name, (RELEASED_PATHS[kind],)
    return kind.__qualname__  # a subclass, which is pickled like any other class


copyreg.pickle(Relocated, _reduce)
