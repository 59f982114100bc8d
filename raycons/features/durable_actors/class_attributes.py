"""The class attributes of a durable actor: finds which of them a call changed, and can undo that.

    class Basket:
        items: list[str] = []

        def add(self, item: str) -> None:
            self.items.append(item)

`items` belongs to the class. Once a call changes it, it is stored as the field "_Basket.items".
Until then it is a constant of the program, which the next version may change.
"""

import copy
from collections import deque
from collections.abc import Container
from types import ModuleType
from typing import Any, NamedTuple

from raycons.errors import BadArgument
from raycons.features.durable_actors.attributes import restore_advice
from raycons.features.durable_actors.codec import FIXED, StateCodec
from raycons.features.durable_actors.maps import Map
from raycons.runtime.serialization.iterators import is_refusal
from raycons.runtime.serialization.pickles import dumps_by_name

# A larger attribute is taken for a constant, because it would be pickled after each call.
MAX_BYTES = 4 << 10

# In place of the bytes of an attribute with an iterator that cannot be pickled. Calls fail then,
# because nothing shows whether they advance it.
_UNSTORABLE = b""

_ABSENT = object()
_CONTAINERS = (list, dict, set, deque)


class _AttributeSnapshot(NamedTuple):
    """An attribute, as the last call left it."""

    cls: type
    attribute: str
    value: object  # _ABSENT: there is none
    data: bytes | None  # None: the value is immutable, a constant, or absent


class ClassAttributes:
    """The attributes of a class, and of those that it inherits from."""

    def __init__(self, codec: StateCodec, max_value_bytes: int, restored: Container[str]) -> None:
        """`restored` has the names that `__restore__` creates, which are not stored."""
        self._restored = restored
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
        self._constants: dict[str, Any] = {}  # shallow copies of the containers among them
        self.stored: set[str] = set()  # the fields that calls have changed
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
        self.stored.add(name)
        self._constants.pop(name, None)
        self._set(name, self._classes.get(label, self._kind), attribute, value, data)

    def changes(self) -> dict[str, bytes | None]:
        """The differences from the last call; see `FieldTracker.changes`."""
        return {name: self._encode(name) for name in self._changed()}

    def _changed(self) -> list[str]:
        if sum(map(len, self._spaces)) != self._size:
            self._find_new()
        changed = []
        for name, (cls, attribute, last, stored) in self._seen.items():
            value = vars(cls).get(attribute, _ABSENT)
            if stored is None and value is last:
                sized: Any = last
                if name not in self._constants or len(sized) == len(self._constants[name]):
                    continue
            if attribute not in self._restored and not self._pickles_to(value, stored):
                changed.append(name)
        return changed

    def accept_changes(self, name: str, data: bytes | None) -> None:
        """Consider this change stored."""
        cls, attribute, _, _ = self._seen[name]
        self.stored.add(name)
        self._constants.pop(name, None)
        value = vars(cls).get(attribute, _ABSENT)
        self._seen[name] = _AttributeSnapshot(
            cls, attribute, value, None if type(value) in FIXED else data
        )

    def undo_changes(self) -> bool:
        """Restore the last values of changed attributes; returns whether there were any."""
        changes = self._changed()
        for name in changes:
            cls, attribute, last, stored = self._seen[name]
            if last is _ABSENT:
                delattr(cls, attribute)
                del self._seen[name]
            elif name in self._constants:
                self._set(name, cls, attribute, self._constants[name], None)
                self._constants[name] = copy.copy(self._constants[name])
            elif not stored:
                setattr(cls, attribute, last)
            else:
                value = self._codec.loads(stored)
                self._set(name, cls, attribute, value, self._codec.as_loaded(value, stored))
        return bool(changes)

    def reload(self) -> None:
        """Replace the stored attributes with copies, which share nothing."""
        for name in self.stored & self._seen.keys():
            if data := self._seen[name].data:
                value = self._codec.loads(data)
                self.load(name, value, self._codec.as_loaded(value, data))

    def _set(self, name: str, cls: type, attribute: str, value: object, data: bytes | None) -> None:
        setattr(cls, attribute, value)
        self._seen[name] = _AttributeSnapshot(
            cls, attribute, value, None if type(value) in FIXED else data
        )

    def _find_new(self) -> None:
        self._size = sum(map(len, self._spaces))
        for label, cls in self._classes.items():
            for attribute, value in vars(cls).items():
                name = f"{label}.{attribute}"
                is_special = attribute[0] == attribute[-1] == "_"
                if not is_special and name not in self._seen and _is_data(value):
                    self._seen[name] = _AttributeSnapshot(cls, attribute, _ABSENT, None)

    def _note_initial(self, name: str, cls: type, attribute: str) -> None:
        """Note the value that the program gives an attribute, which is not a change."""
        value = vars(cls)[attribute]
        if type(value) in FIXED:
            self._seen[name] = _AttributeSnapshot(cls, attribute, value, None)
            return
        data: bytes | None
        try:
            dumps_by_name(value, MAX_BYTES)
            data = self._codec.dumps(value)
        except Exception as error:  # noqa: BLE001  a large table, a lock, or a lambda
            data = _UNSTORABLE if is_refusal(error) else None
            if data is None and isinstance(value, _CONTAINERS):
                self._constants[name] = copy.copy(value)
        self._seen[name] = _AttributeSnapshot(cls, attribute, value, data)

    def _pickles_to(self, value: object, stored: bytes | None) -> bool:
        try:
            return bool(stored) and value is not _ABSENT and self._codec.dumps(value) == stored
        except Exception:  # noqa: BLE001  whatever it is, it is not what was stored
            return False

    def _encode(self, name: str) -> bytes | None:
        """The bytes of a changed attribute. Raises BadArgument if it cannot be stored."""
        cls, attribute, _, stored = self._seen[name]
        if attribute not in vars(cls):
            return None
        advice = restore_advice(attribute)
        try:
            data = self._codec.dumps_checked(vars(cls)[attribute], stored)
        except Exception as error:  # noqa: BLE001  the user's classes may raise anything
            reason = str(error)
            if is_refusal(error):
                reason = "of the iterators of itertools, only count can be pickled"
                advice = "keep a list and an index instead"
        else:
            if len(data) <= self._max_value_bytes:
                return data
            reason = f"it has {len(data)} bytes; a raycons.Map can hold more"
        raise BadArgument(
            f"field {name[1:]!r} of {self._kind.__name__} cannot be stored ({reason}); nothing was "
            f"changed: {advice}"
        )


def is_class_attribute(name: str) -> bool:
    """Whether a stored field is a class attribute.

    Objects can have attributes with a dot, too, but private ones are refused.
    """
    return name[0] == "_" and "." in name


def _is_data(value: object) -> bool:
    """Whether this is no method, property, class, module or handle."""
    kind = type(value)
    if isinstance(value, type | ModuleType) or hasattr(kind, "__get__"):
        return False
    return kind is Map or kind.__module__.partition(".")[0] not in ("ray", "raycons")
