"""The fields of a durable actor: finds which of them a call changed, and can undo that.

Fields are compared by their pickled bytes, because a change inside a list or dict is no assignment.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raycons.actors.attributes import ObjectAttributes
from raycons.actors.class_attributes import FIXED, ClassAttributes, is_class_attribute
from raycons.errors import BadArgument
from raycons.serialization.pickles import dumps_local, loads

_ABSENT = object()

Changes = dict[str, bytes | None]  # None: the field was deleted


class FieldTracker:
    """The stored fields of one object and its class."""

    def __init__(self, of: Any, max_value_bytes: int) -> None:
        self._kind = type(of).__name__
        self._attributes = ObjectAttributes(of)
        self._shared = ClassAttributes(type(of), max_value_bytes)
        self._max_value_bytes = max_value_bytes
        self._stored: dict[str, bytes] = {}
        self._last: dict[str, Any] = {}  # the last values of immutable types

    def load(self, stored: Mapping[str, bytes]) -> None:
        """Set the fields to the stored values."""
        for name, data in stored.items():
            if is_class_attribute(name):
                self._shared.load(name, data)
            else:
                self._set(name, data)
        self._attributes.add_missing()

    def put(self, name: str, value: Any) -> None:
        """Set a field of the object, unless it has slots alone, and none of this name."""
        if self._attributes.has_place(name):
            self._attributes.put(name, value)

    def restore(self) -> None:
        """Have the object create the attributes that are not stored."""
        self._attributes.restore()

    def changes(self) -> Changes:
        """The differences from the stored fields; call `accept_changes` or `undo_changes` next.

        Raises BadArgument for a field that cannot be stored.
        """
        attributes = self._attributes
        attributes.check_not_hidden()
        changed = self._shared.changes()
        present = attributes.current()
        for name, value in present.items():
            if name[0] == "_" and not attributes.is_stored(name):
                continue
            if value is self._last.get(name, _ABSENT):
                continue
            data = self._encode(name, value)
            if data != self._stored.get(name):
                changed[name] = data
        if len(self._stored) > len(present) or not self._stored.keys() <= present.keys():
            changed.update(dict.fromkeys(self._stored.keys() - present.keys()))
        return changed

    def accept_changes(self, changes: Changes) -> None:
        """Consider these changes stored."""
        present = self._attributes.current() if changes else {}
        for name, data in changes.items():
            if name in self._shared:
                self._shared.accept_changes(name, data)
            elif data is None:
                del self._stored[name]
                self._last.pop(name, None)
            else:
                self._stored[name] = data
                self._remember(name, present[name])

    def undo_changes(self) -> bool:
        """Restore the stored values of changed fields; returns whether there were any."""
        attributes = self._attributes
        present = attributes.current()
        changed = self._shared.undo_changes()
        for name in [name for name in present if name not in self._stored]:
            if attributes.is_stored(name):
                attributes.remove(name)
                changed = True
        for name, data in list(self._stored.items()):
            value = present.get(name, _ABSENT)
            if name in self._last and value is self._last[name]:
                continue
            if value is _ABSENT or not _pickles_to(value, data):
                self._set(name, data)
                changed = True
        return changed

    def _set(self, name: str, data: bytes) -> None:
        value = loads(data)
        self._attributes.put(name, value)
        self._remember(name, value)
        # Equal values may pickle to other bytes in another process, which would look like a change.
        self._stored[name] = data if name in self._last else dumps_local(value)

    def _remember(self, name: str, value: Any) -> None:
        if type(value) in FIXED:
            self._last[name] = value
        else:
            self._last.pop(name, None)

    def _encode(self, name: str, value: Any) -> bytes:
        what = f"field {name!r} of {self._kind}"
        try:
            data = dumps_local(value)
        except Exception as error:
            raise BadArgument(
                f"{what} cannot be stored ({error}); nothing was changed: if it need not outlive "
                f"the process, name it _{name}, and create it in __restore__"
            ) from error
        if len(data) > self._max_value_bytes:
            raise BadArgument(
                f"{what} has {len(data)} bytes; at most {self._max_value_bytes} are allowed, and "
                "nothing was changed: keep a large dictionary in a raycons.Map"
            )
        return data


def _pickles_to(value: Any, data: bytes) -> bool:
    """Whether the value pickles to `data`."""
    try:
        return dumps_local(value) == data
    except Exception:  # noqa: BLE001  whatever it is, it is not what was stored
        return False
