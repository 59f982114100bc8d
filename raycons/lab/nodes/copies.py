"""Finds the copies in persistent fields that miss a change.

Storing a container copies it, where Python would keep one object. So an original and its copies
form a group. A copy is stale if another member of its group has changed since it was made, and the
two still differ after the handler. A handler that stores the original again leaves no stale copy.

A plain original cannot report its changes, so it is compared with a snapshot, for as long as the
node refers to it. Each pass over the groups is paid off before the next one starts. Small originals
are then compared after every handler, and large ones add only a constant to a handler's cost.
"""

import sys
import weakref
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

ITEMS_PER_HANDLER = 100  # to compare, on average
ITEMS_PER_OBJECT = 10  # the cost of visiting an object in Python
MAX_CHANGED = 3  # members of a group that one pass compares with all others, the latest first

Group = dict[int, "weakref.ref[Any]"]  # journaled containers by id


class _Original(NamedTuple):
    value: Any
    snapshot: Any  # shallow, because each inner container is an original of its own
    group: Group

    def references(self) -> int:
        return sys.getrefcount(self.value)  # lists and dicts have no weak references


_UNUSED = _Original([], [], {}).references()


def differ(one: Any, other: Any) -> bool:
    """Like `!=`, also if one of them has gained an item that cannot be compared, as an array."""
    try:
        return bool(one != other)
    except ValueError, TypeError, RecursionError:
        return True


class CopyMonitor:
    """Passes stale copies to `report`, which returns the number of objects that it has visited."""

    def __init__(self, report: Callable[[Sequence[Any]], int]) -> None:
        self._report = report
        self._originals: dict[int, _Original] = {}  # the plain ones, by id
        self._changed: dict[int, tuple[Any, Group, int]] = {}  # with the time of the last change
        self._clock = 0  # counts the copies
        self._debt = 0  # in items

    def copied(self, original: Any, copy: Any) -> None:
        """A journaled container was made from a plain or a journaled one."""
        self._debt -= len(original) + 2 * ITEMS_PER_OBJECT
        copy.copied_at = self._clock + 1
        if hasattr(original, "journal"):
            if original.group is None:
                original.group = {id(original): weakref.ref(original)}
            copy.group = original.group
            if id(original) not in self._changed:  # the copy misses whatever the original does
                copy.copied_at = original.copied_at
        else:
            known = self._originals.get(id(original))
            copy.group = known.group if known else {}
            if known and differ(original, known.snapshot):
                self.changed(original, known.group)
            self._originals[id(original)] = _Original(original, original.copy(), copy.group)
        copy.group[id(copy)] = weakref.ref(copy)
        self._clock += 1

    def changed(self, container: Any, group: Group) -> None:
        """A member of this group may have changed."""
        self._changed.pop(id(container), None)
        self._changed[id(container)] = container, group, self._clock

    def handler_ended(self) -> None:
        """Compare, if that is due."""
        self._debt -= ITEMS_PER_HANDLER
        if self._debt <= 0 and (self._originals or self._changed):
            self.compare()

    def compare(self) -> None:
        """Report each copy that has become stale, and forget what can no longer change."""
        self._debt = 0
        self._find_changed_originals()
        if self._changed and (stale := self._take_stale()):
            self._debt += ITEMS_PER_OBJECT * self._report(stale)

    def _find_changed_originals(self) -> None:
        for key in reversed(list(self._originals)):  # a parent first, which releases its children
            original = self._originals[key]
            if not self._members(original.group):
                del self._originals[key]
            elif differ(original.value, original.snapshot):
                self.changed(original.value, original.group)
                self._originals[key] = original._replace(snapshot=original.value.copy())
            elif original.references() <= _UNUSED:
                del self._originals[key]
            else:
                self._debt += len(original.value) + ITEMS_PER_OBJECT * len(original.group)

    def _take_stale(self) -> list[Any]:
        stale = []
        visits: Counter[int] = Counter()
        while self._changed:
            container, group, changed_at = self._changed.popitem()[1]
            visits[id(group)] += 1
            if visits[id(group)] > MAX_CHANGED:
                continue
            for copy in self._members(group):
                if copy is not container and copy.copied_at <= changed_at:
                    self._debt += len(copy) + ITEMS_PER_OBJECT
                    if differ(copy, container):
                        stale.append(copy)
                        del group[id(copy)]
                        copy.group = None
        return stale

    @staticmethod
    def _members(group: Group) -> list[Any]:
        members = []
        for key, reference in list(group.items()):
            if (member := reference()) is None:
                del group[key]
            else:
                members.append(member)
        return members
