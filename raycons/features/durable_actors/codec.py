"""Pickles the parts of a durable actor's state: fields, class attributes, and values in maps.

Each part is pickled on its own. If it refers to the actor, as a bound method does, the pickle has a
link in place of a copy of the actor. A changed part is loaded on trial, because an actor cannot
start with a field that does not load.
"""

import threading
from types import MethodType
from typing import Any

from raycons.runtime.serialization.load_check import LoadCheck
from raycons.runtime.serialization.pickles import dumps_local, loads

# Values of these types are immutable, so the same object has the same bytes.
FIXED = frozenset({int, float, str, bytes, bool, type(None), complex})


class _Current(threading.local):
    codec: StateCodec | None = None  # that is pickling or loading in this thread


_current = _Current()


class StateCodec:
    """The codec of one actor's state."""

    def __init__(self, actor: Any = None) -> None:
        self.actor = actor
        self._load_check = LoadCheck(self.loads)

    def dumps(self, value: Any, kinds: set[type] | None = None) -> bytes:
        """The value's bytes. Adds the types of the objects in it to `kinds`."""
        if type(value) in FIXED:
            return dumps_local(value)
        actor, note = self.actor, (set() if kinds is None else kinds).add

        def reduce(part: Any) -> Any:
            note(kind := type(part))
            if part is actor:
                return _actor, ()
            if kind is MethodType and part.__self__ is actor and (name := _name_in_class(part)):
                return _method, (name,)
            return NotImplemented

        outer, _current.codec = _current.codec, self
        try:
            return dumps_local(value, reduce)
        finally:
            _current.codec = outer

    def dumps_checked(self, value: Any, stored: bytes | None) -> bytes:
        """As `dumps`; raises UnpicklingError if the bytes are not `stored` and do not load."""
        kinds: set[type] = set()
        data = self.dumps(value, kinds)
        if kinds and data != stored:
            self._load_check.check(data, kinds)
        return data

    def as_loaded(self, value: Any, data: bytes) -> bytes:
        """The bytes to compare a value with that was loaded from `data`.

        Equal values may pickle to other bytes in another process, which would look like a change.
        """
        return data if type(value) in FIXED else self.dumps(value)

    def loads(self, data: bytes) -> Any:
        outer, _current.codec = _current.codec, self
        try:
            return loads(data)
        finally:
            _current.codec = outer


def is_pickling_state() -> bool:
    """Whether this thread pickles or loads a part of the state, and not a result or an argument."""
    return _current.codec is not None


def _name_in_class(method: MethodType) -> str | None:
    """The name under which the object's class has the method; None if it is overridden."""
    kind, function = type(method.__self__), method.__func__
    name = getattr(function, "__name__", "")
    if getattr(kind, name, None) is function:
        return name
    return next((name for name in dir(kind) if getattr(kind, name, None) is function), None)


# Stored pickles have the names of these two functions.


def _actor() -> Any:
    assert _current.codec is not None, "only the actor can load its fields"
    return _current.codec.actor


def _method(name: str) -> MethodType:
    actor = _actor()
    return MethodType(getattr(type(actor), name), actor)  # a field may have the same name
