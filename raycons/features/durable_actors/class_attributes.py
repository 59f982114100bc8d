"""The class attributes of a durable actor: finds which of them a call changed, and can undo that.

    class Basket:
        items: list[str] = []

        def add(self, item: str) -> None:
            self.items.append(item)

`items` belongs to the class. Once a call changes it, it is stored as the field "_Basket.items".
Until then it is a constant of the program, which the next version may change.
"""

import logging
from collections import deque
from types import ModuleType
from typing import NamedTuple

from raycons.features.durable_actors.codec import FIXED, StateCodec
from raycons.features.durable_actors.maps import Map
from raycons.runtime.serialization.iterators import is_refusal
from raycons.runtime.serialization.pickles import dumps_by_name

log = logging.getLogger(__name__)

# A larger attribute is taken for a constant, because it would be pickled after each call.
MAX_BYTES = 4 << 10

# In place of the bytes of an attribute with an iterator that cannot be pickled. Calls fail then,
# because nothing shows whether they advance it.
UNSTORABLE = b""

_ABSENT = object()


class _AttributeSnapshot(NamedTuple):
    """An attribute, as the last call left it."""

    cls: type
    attribute: str
    value: object  # _ABSENT: there is none
    data: bytes | None  # None: the value is immutable, or absent


class ClassAttributes:
    """The public attributes of a class, and of those that it inherits from."""

    def __init__(self, codec: StateCodec, max_value_bytes: int) -> None:
        self._codec = codec
        self._kind = kind = type(codec.actor)
        self._max_value_bytes = max_value_bytes
        self._classes: dict[str, type] = {}
        for cls in reversed(kind.__mro__):
            label = f"_{cls.__name__}"
            while label in self._classes:  # a parent of the same name, from another module
                label += "'"
            if cls.__module__ != "builtins":
                self._classes[label] = cls
        self._spaces = [vars(cls) for cls in self._classes.values()]
        self._size = 0  # of all of them; it changes when a call adds an attribute
        self._seen: dict[str, _AttributeSnapshot] = {}  # by the name of the field
        self._constants: dict[str, tuple[type, str, int]] = {}  # with their lengths
        self._ignored: set[str] = set()
        self._dropped: list[str] = []  # that are still in `_seen`
        self._find_new()
        for name, seen in list(self._seen.items()):
            self._note_initial(name, seen.cls, seen.attribute)

    def __contains__(self, name: str) -> bool:
        return name in self._seen

    def get(self, name: str) -> object:
        """The present value of an attribute; None if there is none."""
        seen = self._seen.get(name)
        return None if seen is None else vars(seen.cls).get(seen.attribute)

    def load(self, name: str, value: object, data: bytes) -> None:
        """Set an attribute to its stored value."""
        label, _, attribute = name.partition(".")
        self._set(name, self._classes.get(label, self._kind), attribute, value, data)

    def changes(self) -> dict[str, bytes | None]:
        """The differences from the last call; see `FieldTracker.changes`."""
        if sum(map(len, self._spaces)) != self._size:
            self._find_new()
        changed: dict[str, bytes | None] = {}
        for name, (cls, attribute, last, stored) in self._seen.items():
            value = vars(cls).get(attribute, _ABSENT)
            if value is last and stored is None:
                continue
            data = None if value is _ABSENT else self._encode(name, value, stored)
            if data != stored or not stored:
                changed[name] = data
        while self._dropped:
            del self._seen[self._dropped[-1]]
            changed.pop(self._dropped.pop(), None)
        if self._constants:
            self._check_constants()
        return changed

    def accept_changes(self, name: str, data: bytes | None) -> None:
        """Consider this change stored."""
        cls, attribute, _, _ = self._seen[name]
        value = vars(cls).get(attribute, _ABSENT)
        self._seen[name] = _AttributeSnapshot(
            cls, attribute, value, None if type(value) in FIXED else data
        )

    def undo_changes(self) -> bool:
        """Restore the last values of changed attributes; returns whether there were any."""
        changes = self.changes()
        for name in changes:
            cls, attribute, last, stored = self._seen[name]
            if last is _ABSENT:
                delattr(cls, attribute)
                del self._seen[name]
            elif not stored:
                setattr(cls, attribute, last)
            else:
                value = self._codec.loads(stored)
                self._set(name, cls, attribute, value, self._codec.as_loaded(value, stored))
        return bool(changes)

    def _set(self, name: str, cls: type, attribute: str, value: object, data: bytes) -> None:
        setattr(cls, attribute, value)
        self._seen[name] = _AttributeSnapshot(
            cls, attribute, value, None if type(value) in FIXED else data
        )

    def _find_new(self) -> None:
        self._size = sum(map(len, self._spaces))
        for label, cls in self._classes.items():
            for attribute, value in vars(cls).items():
                name = f"{label}.{attribute}"
                known = name in self._seen or name in self._constants or name in self._ignored
                if attribute[0] != "_" and not known and _is_data(value):
                    self._seen[name] = _AttributeSnapshot(cls, attribute, _ABSENT, None)

    def _note_initial(self, name: str, cls: type, attribute: str) -> None:
        """Note the value that the program gives an attribute, which is not a change."""
        value = vars(cls)[attribute]
        if type(value) in FIXED:
            self._seen[name] = _AttributeSnapshot(cls, attribute, value, None)
            return
        try:
            dumps_by_name(value, MAX_BYTES)
            data = self._codec.dumps(value)
        except Exception as error:  # noqa: BLE001  a large table, a lock, or a lambda
            if not is_refusal(error):
                del self._seen[name]
                self._constants[name] = cls, attribute, _length(value)
                return
            data = UNSTORABLE
        self._seen[name] = _AttributeSnapshot(cls, attribute, value, data)

    def _encode(self, name: str, value: object, stored: bytes | None) -> bytes | None:
        """The value's bytes; None if it cannot be stored, as a cache of connections."""
        try:
            data = self._codec.dumps_checked(value, stored)
        except Exception as error:  # noqa: BLE001  the user's classes may raise anything
            if is_refusal(error):
                return UNSTORABLE
            reason = str(error)
        else:
            if len(data) <= self._max_value_bytes:
                return data
            reason = f"it has {len(data)} bytes"
        self._ignore(name, reason)
        self._dropped.append(name)
        return None

    def _check_constants(self) -> None:
        for name, (cls, attribute, length) in list(self._constants.items()):
            if _length(vars(cls).get(attribute)) != length:
                del self._constants[name]
                self._ignore(name, "it was large, or had functions, when the actor started")

    def _ignore(self, name: str, reason: str) -> None:
        log.warning("event=class-attribute-not-stored name=%s reason=%s", name[1:], reason)
        self._ignored.add(name)


def is_class_attribute(name: str) -> bool:
    """Whether a stored field is a class attribute.

    Objects can have attributes with a dot, too, but none that begins with an underscore is stored.
    """
    return name[0] == "_" and "." in name


def _is_data(value: object) -> bool:
    """Whether this is no method, property, class, module or handle."""
    kind = type(value)
    if isinstance(value, type | ModuleType) or hasattr(kind, "__get__"):
        return False
    return kind is Map or kind.__module__.partition(".")[0] not in ("ray", "raycons")


def _length(value: object) -> int:
    return len(value) if isinstance(value, list | dict | set | deque) else 0
