"""Pickles that pass between releases, although a class has changed its name or its form."""

from collections.abc import Callable
from functools import partial
from typing import Any


class LateConstructor:
    """A constructor for `__reduce__`, which the reader of the pickle gets from `find(*arguments)`.

    Pickle would store the present name of a class. This stores the search instead, so `find` and
    the arguments must exist in every release.

    >>> import pickle
    >>> pickle.loads(pickle.dumps(LateConstructor(getattr, dict, "newer", dict)))
    <class 'dict'>
    """

    def __init__(self, find: Callable[..., Any], *arguments: object) -> None:
        self._find = find
        self._arguments = arguments

    def __call__(self, *arguments: object) -> Any:
        """Construct the object in this process, as `copy.copy` does."""
        return self._find(*self._arguments)(*arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return self._find, self._arguments


def former_class(path: str) -> LateConstructor:
    """The constructor of a class under its name in earlier releases, such as "module:Class"."""
    import pkgutil  # slow to import, and rarely needed

    return LateConstructor(pkgutil.resolve_name, path)


def formerly_named_tuple[Class: type](struct: Class) -> Class:
    """Let a msgspec struct load the pickles of a named tuple, which pass the fields to `__new__`.

    Calling a struct's class bypasses `__new__`, so this neither recurses nor costs any time.
    """
    type.__setattr__(struct, "__new__", staticmethod(lambda kind, *fields: kind(*fields)))
    return struct


def with_new_fields(struct: Any, *new: str) -> tuple[Any, ...]:
    """A `__reduce__` for a msgspec struct with `new` fields, which earlier releases then ignore."""
    import msgspec

    kind: Any = type(struct)
    fields = msgspec.structs.asdict(struct)
    defaults = {field.name: field.default for field in msgspec.structs.fields(struct)}
    if any(fields[name] != defaults[name] for name in new):
        return msgspec.convert, (fields, kind)  # it skips unknown names, but checks types
    return partial(kind, **{name: fields[name] for name in fields if name not in new}), ()
