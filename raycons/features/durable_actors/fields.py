"""The fields of a durable actor: finds which of them a call changed, and can undo that.

Fields are compared by their pickled bytes, because a change inside a list or dict is no assignment.

Each field has a record, which is normally its pickle. Of the fields that share a mutable object,
the first has `_GROUP` and a pickled dict of all, and the others have `_MEMBER` and its name.
"""

from collections.abc import Callable, Mapping
from typing import Any

from raycons.errors import BadArgument, NotApplied, OutcomeUnknown
from raycons.features.durable_actors.attributes import ObjectAttributes, restore_advice
from raycons.features.durable_actors.class_attributes import ClassAttributes, is_class_attribute
from raycons.features.durable_actors.codec import FIXED, StateCodec
from raycons.features.durable_actors.maps import key_at
from raycons.features.durable_actors.sharing import sharing_groups
from raycons.runtime.serialization.unloadable import UnloadableField

_ABSENT = object()
_GROUP, _MEMBER = b"+", b"="  # no pickle starts with these

Changes = dict[str, bytes | None]  # None: the field was deleted


class FieldTracker:
    """The stored fields of one object and its class."""

    def __init__(self, codec: StateCodec, max_value_bytes: int) -> None:
        of, self._codec = codec.actor, codec
        self._kind = type(of).__name__
        self._attributes = ObjectAttributes(of)
        self._shared = ClassAttributes(codec, max_value_bytes, self._attributes.restored)
        self._max_value_bytes = max_value_bytes
        self._stored: dict[str, bytes] = {}
        self._last: dict[str, Any] = {}  # the last values of immutable types
        self._unloadable: dict[str, UnloadableField] = {}

    def load(self, stored: Mapping[str, bytes]) -> None:
        """Set the fields to the stored values, as far as they load; see `check_loaded`."""
        left = {name: data for name, data in stored.items() if data[:1] != _MEMBER}
        # A value that refers to the actor may need another field to load.
        while 0 < len(errors := self._load_each(left)) < len(left):
            left = {name: stored[name] for name in errors}
        for name, data in stored.items():
            if (error := errors.get(_first_of_group(name, data))) is not None:
                self._unloadable[name] = UnloadableField(self._label(name), error)
                self._set(name, self._unloadable[name], data)
        self._attributes.add_missing()

    def _load_each(self, stored: Mapping[str, bytes]) -> dict[str, Exception]:
        """Set the fields that load; returns the errors of the others."""
        errors = {}
        for name, data in stored.items():
            try:
                value = self._codec.loads(data.removeprefix(_GROUP))
            except NotApplied, OutcomeUnknown:  # of a handle; the next start may succeed
                raise
            except Exception as error:  # noqa: BLE001  the user's classes may raise anything
                errors[name] = error
            else:
                self._set_loaded(name, value, data)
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

    def changes(self, entries: Mapping[bytes, Any]) -> Changes:
        """The differences from the stored fields; call `accept_changes` or `undo_changes` next.

        `entries` are the values of maps that the call has used. Raises BadArgument for a field that
        cannot be stored.
        """
        changed = self._shared.changes()
        present = self._attributes.current()
        apart = self._of_class(*changed) | dict(entries)
        for name, data in self._records(present, apart, self._encode).items():
            if data != self._stored.get(name):
                changed[name] = data
        if len(self._stored) > len(present) or not self._stored.keys() <= present.keys():
            changed.update(dict.fromkeys(self._stored.keys() - present.keys()))
        return changed

    def _of_class(self, *changed: str) -> dict[Any, Any]:
        """The class attributes that are stored, or are about to be."""
        return {name: self._shared.get(name) for name in (*self._shared.stored, *changed)}

    def _records(
        self,
        fields: Mapping[str, Any],
        apart: Mapping[str | bytes, Any],
        encode: Callable[[list[str], Any], bytes],
    ) -> dict[str, bytes]:
        """The records of the fields that may have changed. Values `apart` must share nothing."""
        left = {name: it for name, it in fields.items() if it is not self._last.get(name, _ABSENT)}
        parts: dict[Any, Any] = {
            key: it for key, it in (*left.items(), *apart.items()) if type(it) not in FIXED
        }
        records = {}
        for group in sharing_groups(parts, self._codec.actor):
            if (key := next(filter(apart.__contains__, group), None)) is not None:
                other = next(each for each in group if each != key)
                raise BadArgument(
                    f"{self._label(other)} and {self._label(key)} share a mutable object, but are "
                    "stored separately, so it would become two; nothing was changed: keep it in "
                    "one place and its key in the other, or store a copy.deepcopy of it"
                )
            first, *others = names = sorted(group)
            records[first] = _GROUP + encode(names, {name: left.pop(name) for name in names})
            records |= dict.fromkeys(others, _MEMBER + first.encode())
        return records | {name: encode([name], value) for name, value in left.items()}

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
        changed = self._shared.undo_changes()
        for name in attributes.current().keys() - self._stored.keys():
            attributes.remove(name)
            changed = True
        present = attributes.current()
        try:
            records = self._records(present, self._of_class(), self._try_encode)
        except BadArgument:  # equal bytes would hide an object that must not be shared
            self._shared.reload()
            records = dict.fromkeys(self._stored, b"")
        stale = {
            _first_of_group(name, data): None
            for name, data in self._stored.items()
            if (name not in present or records.get(name, data) != data)
            and name not in attributes.restored
        }
        for name in stale:
            data = self._stored[name]
            self._set_loaded(name, self._codec.loads(data.removeprefix(_GROUP)), data)
        return changed or bool(stale)

    def _set_loaded(self, name: str, value: Any, data: bytes) -> None:
        """Set the fields of the record `data`, whose pickle has loaded as `value`."""
        if data[:1] == _GROUP:
            own = _GROUP + self._codec.dumps(value)
            for each, part in value.items():
                self._set(each, part, own if each == name else _MEMBER + name.encode())
        else:
            self._set(name, value, self._codec.as_loaded(value, data))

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

    def _encode(self, names: list[str], value: Any) -> bytes:
        """The pickle of one field, or of a dict of several."""
        name, stored = names[0], self._stored.get(names[0], b"").removeprefix(_GROUP)
        if is_class_attribute(name):
            raise BadArgument(
                f"the private field {name!r} cannot have a dot in its name: rename it"
            )
        try:
            data = self._codec.dumps_checked(value, stored)
        except Exception as error:
            if len(names) > 1:  # name the field that is to blame
                for each in names:
                    self._encode([each], value[each])
            raise BadArgument(
                f"{self._label(name)} cannot be stored ({error}); nothing was changed: "
                f"{restore_advice(name)}"
            ) from error
        size_bytes = len(data) + len(_GROUP) * (len(names) > 1)
        if size_bytes > self._max_value_bytes:
            others = f" shares objects with {', '.join(names[1:])}, and with them"
            raise BadArgument(
                f"{self._label(name)}{others if names[1:] else ''} has {size_bytes} bytes; at most "
                f"{self._max_value_bytes} are allowed, and nothing was changed: keep a large "
                f"dictionary in a raycons.Map; {restore_advice(name)}"
            )
        return data

    def _try_encode(self, names: list[str], value: Any) -> bytes:
        try:
            return self._codec.dumps(value)
        except Exception:  # noqa: BLE001  whatever it is, it is not what was stored
            return b""

    def _label(self, key: str | bytes) -> str:
        if isinstance(key, bytes):
            return f"the value of {key_at(key)!r} in a Map"
        return f"field {key[1:] if is_class_attribute(key) else key!r} of {self._kind}"


def _first_of_group(name: str, data: bytes) -> str:
    """The field whose record has the value of this one."""
    return data[1:].decode() if data[:1] == _MEMBER else name
