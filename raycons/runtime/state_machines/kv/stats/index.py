"""The sorted names and the totals of all queues, so that a page of them takes bounded work.

The index is in memory, and not replicated. The first question builds it. From then on, commands
note which queues they change, and the next question updates only these.
"""

from collections import defaultdict
from collections.abc import Iterator
from operator import add, sub

from msgspec.structs import astuple
from sortedcontainers import SortedSet

from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.stats.messages import ItemCounts, QueueFilter

_EMPTY = ItemCounts()


class QueueIndex:
    """The queues that had items, or were paused, at the last `update`."""

    def __init__(self, queues: QueueTable) -> None:
        self._queues = queues
        self._clear()

    def _clear(self) -> None:
        self.counts: dict[bytes, ItemCounts] = {}
        self.total = _EMPTY
        self.oldest_ids: dict[bytes, int] = {}  # at the last question; only with free items
        self._names: dict[QueueFilter, SortedSet[bytes]] = defaultdict(SortedSet)

    def update(self) -> None:
        """Take in the changes since the last call."""
        changed = self._queues.take_changed()
        if changed is None:
            self._clear()
            changed = {*self._queues.names(b"")}
        for name in changed:
            self._set(name, ItemCounts(*self._queues.counts(name)))

    def names(self, start: bytes, only: QueueFilter) -> Iterator[bytes]:
        """The names from `start` on, in order."""
        if only is QueueFilter.START:
            return iter([start])
        names: Iterator[bytes] = self._names[only].irange(start)
        return names

    def last_name(self) -> bytes | None:
        """The highest name, if there is a queue."""
        return next(reversed(self._names[QueueFilter.ALL]), None)

    def _set(self, name: bytes, counts: ItemCounts) -> None:
        others = map(sub, astuple(self.total), astuple(self.counts.pop(name, _EMPTY)), strict=True)
        self.total = ItemCounts(*map(add, others, astuple(counts), strict=True))
        is_paused = self._queues.is_paused(name)
        exists = is_paused or counts != _EMPTY
        if not counts.free:
            self.oldest_ids.pop(name, None)
        if exists:
            self.counts[name] = counts
        for only, belongs in (
            (QueueFilter.ALL, exists),
            (QueueFilter.FAILED, counts.failed),
            (QueueFilter.IDLE, counts.free and not counts.taken and not is_paused),
        ):
            if belongs:
                self._names[only].add(name)
            else:
                self._names[only].discard(name)
