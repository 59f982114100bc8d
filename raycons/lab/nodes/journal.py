"""Persistent fields, and the journal from which a node recovers them.

A list, dict or set records its common operations, so that an append to a log costs only its own
size. A container inside another one has a number, by which its changes and its parents refer to it.
So it can move, or be in two places, and recovery restores exactly that.

Functions such as those of `heapq` change a container without calling its methods. To detect that,
each container repeats its recorded operations on a shallow copy, `saved`.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from raycons.lab.nodes.copies import CopyMonitor, differ
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.values import (
    MUTABLE,
    SCALARS,
    are_equal,
    are_frozen,
    copy_value,
    format_value,
    parts_of,
    rebuild,
)
from raycons.util.formatting import shortened

Key = str | int  # the name of a field, or the number of an inner container
Change = tuple[Key, str, tuple[Any, ...]]  # with a method and its arguments

_ADD_ONE = frozenset({"append", "add", "insert", "setdefault", "__setitem__"})
_REMOVE_ONE = frozenset({"pop", "remove", "discard", "__delitem__"})
_BYPASS = (
    "because it bypassed the container's methods, as heapq does. Change a copy, and assign it to "
    "the field."
)


class Reference(NamedTuple):
    """Stands for an inner container in a change."""

    number: int


MUTABLE[Reference] = Reference  # so that `rebuild` passes each one to its converter


def persistent(initial: Any) -> Any:
    """Declare a field of a `Node` that survives a crash. Call it in the class body.

    A handler's changes are synced before its messages and replies are sent. Lists, dicts and sets
    can be nested. Storing a plain one copies it, so make later changes through the field. Use only
    the container's methods and operators, which `heapq` bypasses. A remark names a field that
    misses a change in either way.
    """
    copy_value(initial)
    return PersistentField(initial)


class PersistentField:
    """Records assignments. It has no `__get__`, so a read finds the value in the instance."""

    def __init__(self, initial: Any) -> None:
        self.initial, self.name = initial, ""

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    def __set__(self, node: Any, value: Any) -> None:
        node._host.journal.assign(self.name, value)


class Journal:
    """Recovers a node's persistent fields into `attributes`, and collects their changes."""

    def __init__(
        self, attributes: dict[str, Any], initial: dict[str, Any], disk: Iterable[Change]
    ) -> None:
        self._attributes = attributes
        self._fields = tuple(initial)
        self._changes: list[Change] = []
        self._containers: dict[str, Any] = {}  # the fields that hold one
        self._assigned: dict[str, Any] = {}  # the recorded value of each field
        self._inner: WeakValueDictionary[int, Any] = WeakValueDictionary()  # by number
        self._numbered = 0
        self.remarks: dict[str, str] = {}  # on the fields that have missed a change, by topic
        self._copies = CopyMonitor(self._remark_on_stale)
        # The plain containers that this handler stored, by id: each with its items and its copy.
        self._stored: dict[int, tuple[Any, Any, Any]] = {}
        for field, value in initial.items():
            self._assign(field, copy_value(value))
        changes = self.take_changes()
        if disk:
            self._recover([*changes, *disk])

    def assign(self, field: str, value: Any) -> None:
        """Set a field. An unchanged value is not recorded, which saves a sync."""
        old, kind = self._attributes[field], type(value)
        if not (value is old or (kind is type(old) and kind in (int, str) and value == old)):
            self._assign(field, value)

    def mutate(
        self, container: Any, method: str, arguments: tuple[Any, ...], options: dict[str, Any]
    ) -> Any:
        """Call a method that changes a list, dict or set, and record the change."""
        key, plain, before = container.key, container.plain, len(container)
        call = getattr(plain, method)
        if container.group is not None and len(container.group) > 1:
            self._copies.changed(container, container.group)
        if key is None:  # its field has been assigned since
            return call(container, *arguments, **options)
        if before != container.length:
            raise _bypassed(key)
        is_slice = bool(arguments) and type(arguments[0]) is slice
        if method in _ADD_ONE and not is_slice:
            if method == "setdefault" and arguments and arguments[0] in container:
                return call(container, *arguments, **options)
            recorded = arguments
            if not are_frozen(arguments):
                recorded = _refer(arguments := self._track(arguments))
            result = call(container, *arguments, **options)
        else:
            adds_many = True
            if method in ("extend", "__iadd__") or (is_slice and method == "__setitem__"):
                arguments = (*arguments[:-1], rebuild(list(arguments[-1]), self._track))
            elif adds_many := method in ("update", "__ior__"):
                merged = plain()
                merged.update(*arguments, **options)
                arguments, options = (rebuild(merged, self._track),), {}
            result = call(container, *arguments, **options)
            added = rebuild(arguments[-1], _refer) if adds_many else []
            if is_slice:
                span = arguments[0]
                method = "splice" if adds_many else "cut"
                recorded = (*copy_value((span.start, span.stop, span.step)), added)
            elif adds_many:
                recorded = (added,)
            elif method in _REMOVE_ONE and (arguments or plain is list):
                if len(container) == before:
                    return result
                recorded = copy_value(arguments[:1])
            else:
                method, recorded = "refill", (rebuild(container, _refer),)
        container.length = len(container)
        if method == "refill":
            container.saved = plain(container)
        else:
            try:
                call(container.saved, *arguments)
            except LookupError, ValueError:  # and so would the recovery
                self._remark_on_bypassed([container])
                container.saved = plain(container)
        self._changes.append((key, method, recorded))
        return result

    def take_changes(self) -> Sequence[Change]:
        """Return the changes since the last call. Raises NodeError if one went unrecorded."""
        for container in self._containers.values():
            if len(container) != container.length:
                raise _bypassed(container.key)
        if self._stored:
            self._check_stored()
        self._copies.handler_ended()
        if not self._changes:
            return ()
        changes, self._changes = self._changes, []
        return changes

    def audit(self) -> None:
        """Compare all fields, and add to `remarks`. The cost grows with their size."""
        self._copies.compare()
        containers = [*self._containers.values(), *self._inner.values()]
        if bypassed := [each for each in containers if differ(each, each.saved)]:
            self._remark_on_bypassed(bypassed)
        for field, value in self._assigned.items():
            if differ([self._attributes.get(field)], [value]):  # in a list, NaN equals itself
                self.remarks[f"bypassed {field}"] = (
                    f"A crash loses the value of self.{field}, because it was set through "
                    "vars(self) or __dict__. Assign it, or use setattr."
                )

    def check_recovered(self, earlier: Journal) -> None:
        """Raise NodeError unless the fields are as they were before the crash."""
        for field in self._fields:
            if not are_equal(self._attributes[field], earlier._attributes[field]):
                raise _bypassed(field)

    def __reduce__(self) -> tuple[Any, ...]:
        # Containers are pickled as plain ones, so the copy tracks none. See `Host.recover`.
        self.audit()
        return Journal, (dict(self._assigned), {}, ()), {"remarks": self.remarks}

    def _check_stored(self) -> None:
        while self._stored:
            _, (original, items, _) = self._stored.popitem()
            if original != items:
                raise NodeError(
                    f"{shortened(format_value(original), 80)} changed after a persistent field "
                    "had stored a copy of it, so the change would not be saved. Change it before "
                    "you store it, or through the field."
                )

    def _remark_on_stale(self, copies: Sequence[Any]) -> int:
        fields, visited = self._fields_with(copies)
        for field in fields:
            self.remarks[f"stale {field}"] = (
                f"self.{field} missed a change: it stored a copy of a list, dict or set, which "
                f"then changed under another name. Make the change through self.{field}, or store "
                "an explicit copy if you want one."
            )
        return visited

    def _remark_on_bypassed(self, containers: Sequence[Any]) -> None:
        for field in self._fields_with(containers)[0]:
            self.remarks[f"bypassed {field}"] = f"A crash loses a change to self.{field}, {_BYPASS}"

    def _fields_with(self, containers: Sequence[Any]) -> tuple[list[str], int]:
        """The fields that hold any of these, and the number of values in all fields."""
        fields, visited = [], 0
        for field, value in self._assigned.items():
            seen, values = set(), [value]
            for each in values:  # the list grows
                if type(each) not in SCALARS and id(each) not in seen:
                    seen.add(id(each))
                    values += parts_of(each)
            visited += len(values)
            if not seen.isdisjoint(map(id, containers)):
                fields.append(field)
        return fields, visited

    def _assign(self, field: str, value: Any) -> None:
        if are_frozen((value,)):
            self._changes.append((field, "assign", (value,)))
        else:
            value = self._create(field, value)
        self._install(field, value)

    def _install(self, field: str, value: Any) -> None:
        if field in self._containers:
            self._containers.pop(field).key = None
        if type(value) in MUTABLE:
            self._containers[field] = value
        self._attributes[field] = self._assigned[field] = value

    def _create(self, key: Key, original: Any) -> Any:
        value = rebuild(original, self._track)
        self._changes.append((key, "assign", (rebuild(value, _refer),)))
        value = self._wrap(key, value)
        if type(value) in MUTABLE:
            self._copies.copied(original, value)
        return value

    def _wrap(self, key: Key, value: Any) -> Any:
        if type(value) not in _JOURNALED:
            return value
        container = value.__new__(_JOURNALED[type(value)])
        container.__init__(value)
        container.journal, container.key, container.length = self, key, len(value)
        container.saved, container.group, container.copied_at = value.copy(), None, 0
        if type(key) is int:
            self._inner[key] = container
        return container

    def _track(self, value: Any) -> Any:
        """Return a value in which each container is an inner container of this journal."""
        if type(value) not in MUTABLE:
            return value if are_frozen((value,)) else rebuild(value, self._track)
        if getattr(value, "journal", None) is self and type(value.key) is int:
            return value
        if id(value) not in self._stored:
            copy_value(value)  # which rejects a cycle
            self._numbered += 1
            self._stored[id(value)] = value, value.copy(), self._create(self._numbered, value)
        return self._stored[id(value)][2]

    def _recover(self, changes: Iterable[Change]) -> None:
        values: dict[Key, Any] = {}

        def resolve(value: Any) -> Any:
            if type(value) is Reference:
                return values[value.number]
            return value if are_frozen((value,)) else rebuild(value, resolve)

        for key, method, arguments in changes:
            if type(key) is int:
                self._numbered = max(self._numbered, key)
            if self._numbered:
                arguments = resolve(arguments)
            if method == "assign":
                values[key] = self._wrap(key, arguments[0])
                continue
            try:
                _replay(values[key], method, arguments)
            except LookupError, ValueError:
                raise _bypassed(key) from None
        for field in self._fields:
            self._install(field, values[field])
        values.clear()
        for container in [*self._containers.values(), *self._inner.values()]:
            container.length, container.saved = len(container), container.plain(container)


def _replay(container: Any, method: str, arguments: tuple[Any, ...]) -> None:
    plain = container.plain
    if method == "splice":
        plain.__setitem__(container, slice(*arguments[:3]), arguments[3])
    elif method == "cut":
        plain.__delitem__(container, slice(*arguments[:3]))
    elif method == "refill":
        plain.clear(container)
        plain.__init__(container, *arguments)
    else:
        getattr(plain, method)(container, *arguments)


def _refer(value: Any) -> Any:
    """Replace the inner containers in a tracked value with references."""
    if type(value) in MUTABLE:
        return Reference(value.key)
    return value if are_frozen((value,)) else rebuild(value, _refer)


def _bypassed(key: Key) -> NodeError:
    where = f"self.{key}" if isinstance(key, str) else "a container in a persistent field"
    return NodeError(f"a change to {where} cannot be saved, {_BYPASS}")


def _journaled(plain: type, mutators: str) -> type:
    """A subclass of list, dict or set whose mutating methods go through its journal."""

    def method(name: str) -> Callable[..., Any]:
        return lambda self, /, *args, **options: self.journal.mutate(self, name, args, options)

    methods = {name: method(name) for name in f"clear pop {mutators}".split()}
    methods["__reduce_ex__"] = lambda self, _: (plain, (plain(self),))  # a copy is not persistent
    # Nor is a new one, which `fromkeys` and `dataclasses.asdict` create by calling the class.
    methods["__new__"] = lambda kind, /, *args, **options: kind.plain(*args, **options)
    subclass = type(plain.__name__, (plain,), {"plain": plain, **methods})
    MUTABLE[subclass] = plain
    return subclass


_MUTATORS = {
    list: "__setitem__ __delitem__ __iadd__ __imul__ append extend insert remove reverse sort",
    dict: "__setitem__ __delitem__ __ior__ popitem setdefault update",
    set: "__iand__ __ior__ __isub__ __ixor__ add discard remove update difference_update "
    "intersection_update symmetric_difference_update",
}
_JOURNALED: dict[type, type] = {plain: _journaled(plain, each) for plain, each in _MUTATORS.items()}
