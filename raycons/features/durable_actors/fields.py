"""The fields of a durable actor: finds which of them a call changed, and can undo that.

Fields are compared by their pickled bytes, because a change inside a list or dict is no assignment.
"""

from collections.abc import Mapping
from typing import Any

from raycons.errors import BadArgument, NotApplied, OutcomeUnknown
from raycons.features.durable_actors.attributes import ObjectAttributes
from raycons.features.durable_actors.class_attributes import (
    UNSTORABLE,
    ClassAttributes,
    is_class_attribute,
)
from raycons.features.durable_actors.codec import FIXED, StateCodec
from raycons.runtime.serialization.unloadable import UnloadableField

_ABSENT = object()

Changes = dict[str, bytes | None]  # None: the field was deleted


class FieldTracker:
    """The stored fields of one object and its class."""

    def __init__(self, codec: StateCodec, max_value_bytes: int) -> None:
        of, self._codec = codec.actor, codec
        self._kind = type(of).__name__
        self._attributes = ObjectAttributes(of)
        self._shared = ClassAttributes(codec, max_value_bytes)
        self._max_value_bytes = max_value_bytes
        self._stored: dict[str, bytes] = {}
        self._last: dict[str, Any] = {}  # the last values of immutable types
        self._unloadable: dict[str, UnloadableField] = {}

    def load(self, stored: Mapping[str, bytes]) -> None:
        """Set the fields to the stored values, as far as they load; see `check_loaded`."""
        left = stored
        # A value that refers to the actor may need another field to load.
        while 0 < len(errors := self._load_each(left)) < len(left):
            left = {name: stored[name] for name in errors}
        for name, error in errors.items():
            self._unloadable[name] = UnloadableField(self._label(name), error)
            self._set(name, self._unloadable[name], stored[name])
        self._attributes.add_missing()

    def _load_each(self, stored: Mapping[str, bytes]) -> dict[str, Exception]:
        """Set the fields that load; returns the errors of the others."""
        errors = {}
        for name, data in stored.items():
            try:
                value = self._codec.loads(data)
            except NotApplied, OutcomeUnknown:  # of a handle; the next start may succeed
                raise
            except Exception as error:  # noqa: BLE001  the user's classes may raise anything
                errors[name] = error
            else:
                self._set(name, value, self._codec.as_loaded(value, data))
        return errors

    def check_loaded(self) -> None:
        """Raise BadArgument for a field that did not load, unless it was deleted or replaced."""
        for name, field in self._unloadable.items():
            if field is self._attributes.current().get(name) or field is self._shared.get(name):
                UnloadableField.refuse(field)

    def put(self, name: str, value: Any) -> None:
        """Set a field of the object, unless it has slots alone, and none of this name."""
        if self._attributes.has_place(name):
            self._attributes.put(name, value)

    def restore(self) -> None:
        """Have the object create the attributes that are not stored."""
        self._attributes.restore()

    def warn_of_lost_state(self) -> None:
        """See `ObjectAttributes.warn_of_lost_state`."""
        self._attributes.warn_of_lost_state()

    def changes(self) -> Changes:
        """The differences from the stored fields; call `accept_changes` or `undo_changes` next.

        Raises BadArgument for a field that cannot be stored.
        """
        attributes = self._attributes
        attributes.check_not_hidden()
        changed = self._shared.changes()
        for name, stored in changed.items():
            if stored == UNSTORABLE:
                raise BadArgument(
                    f"{self._label(name)} cannot be stored (of the iterators of itertools, only "
                    "count can be pickled); nothing was changed: keep a list and an index instead"
                )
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
            if value is _ABSENT or not self._pickles_to(value, data):
                value = self._codec.loads(data)
                self._set(name, value, self._codec.as_loaded(value, data))
                changed = True
        return changed

    def _set(self, name: str, value: Any, data: bytes) -> None:
        if is_class_attribute(name):
            self._shared.load(name, value, data)
        else:
            self._attributes.put(name, value)
            self._remember(name, value)
            self._stored[name] = data

    def _remember(self, name: str, value: Any) -> None:
        if type(value) in FIXED:
            self._last[name] = value
        else:
            self._last.pop(name, None)

    def _encode(self, name: str, value: Any) -> bytes:
        try:
            data = self._codec.dumps_checked(value, self._stored.get(name))
        except Exception as error:
            raise BadArgument(
                f"{self._label(name)} cannot be stored ({error}); nothing was changed: if it need "
                f"not outlive the process, name it _{name}, and create it in __restore__"
            ) from error
        if len(data) > self._max_value_bytes:
            raise BadArgument(
                f"{self._label(name)} has {len(data)} bytes; at most {self._max_value_bytes} are "
                "allowed, and nothing was changed: keep a large dictionary in a raycons.Map"
            )
        return data

    def _pickles_to(self, value: Any, data: bytes) -> bool:
        try:
            return self._codec.dumps(value) == data
        except Exception:  # noqa: BLE001  whatever it is, it is not what was stored
            return False

    def _label(self, name: str) -> str:
        return f"field {name[1:] if is_class_attribute(name) else name!r} of {self._kind}"
