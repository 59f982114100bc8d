"""The last changes in memory, from which a replica answers most questions of watches.

Every replica keeps them, because the next leader gets the questions of all watches, and an answer
from the history reads the whole range.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import attrgetter, itemgetter

import msgspec

from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.coordination import GetChanges

# One change: the revision, the key, and the new record (None: the key was deleted).
Event = tuple[int, bytes, bytes | None]

EVENT_BYTES = 200  # the memory of an event, without its key and record
_IDLE_BYTES = 1024 * 1024  # of events, while there are no watches
_MAX_ERASED = 100  # deletions of long ranges that are remembered
_REVISION = itemgetter(0)
_KEY = attrgetter("key")


class _ChangeChunk(msgspec.Struct, gc=False):
    """Consecutive changes, up to all of a command."""

    last: int
    size_bytes: int
    _events: Iterable[Event]

    @property
    def events(self) -> Sequence[Event]:
        """The changes, listed at the first request, because most commands are never asked for."""
        if not isinstance(self._events, list):
            self._events = list(self._events)
        return self._events


class RecentChanges:
    """The last changes, up to a size limit; complete after revision `complete_after`.

    >>> recent = RecentChanges(7, most_bytes=500)
    >>> recent.add(8, b"a", None)
    >>> recent.after(7)
    [(8, b'a', None)]
    """

    def __init__(self, revision: int, most_bytes: int) -> None:
        self.complete_after = revision
        self._most_bytes = most_bytes
        self._idle_bytes = min(most_bytes, _IDLE_BYTES)
        self._size_bytes = 0
        self._parts: deque[_ChangeChunk] = deque()
        self._erased: list[tuple[int, bytes, bytes]] = []  # revision, key, end
        self._asked_at = -1  # the newest revision at the time of the last request

    def add(self, revision: int, key: bytes, record: bytes | None) -> None:
        """Add a change, which is not older than the last one."""
        size_bytes = len(key) + len(record or b"") + EVENT_BYTES
        self._parts.append(_ChangeChunk(revision, size_bytes, [(revision, key, record)]))
        self._size_bytes += size_bytes

    def add_puts(self, revisions: Sequence[int], puts: Sequence[Put], records: list[bytes]) -> None:
        """Add the puts of a command, each with its revision and record."""
        size_bytes = sum(map(len, records)) + EVENT_BYTES * len(records)
        events = zip(revisions, map(_KEY, puts), records, strict=True)
        self._parts.append(_ChangeChunk(revisions[-1], size_bytes, events))
        self._size_bytes += size_bytes

    def add_range_deletion(self, revision: int, key: bytes, end: bytes) -> None:
        """All keys from `key` to before `end` were deleted; their changes are in the state."""
        self._erased.append((revision, key, end))
        if len(self._erased) > _MAX_ERASED:
            self.complete_after = max(self.complete_after, self._erased.pop(0)[0])

    def add_deferred_puts(self, revision: int, key: bytes, end: bytes) -> None:
        """Very many keys from `key` to before `end` were set, which are only in the state."""
        self.complete_after = revision
        self._erased.append((revision, key, end))

    def has(self, asked: GetChanges) -> bool:
        """Whether `after` returns all changes that `asked` is about."""
        return asked.after >= self.complete_after and not any(
            revision > asked.after and overlaps_watch(asked, key, end)
            for revision, key, end in self._erased
        )

    def deferred_ranges_after(self, revision: int) -> list[tuple[bytes, bytes]]:
        """The ranges with changes after `revision` that are only in the state."""
        return [(key, end) for at, key, end in self._erased if at > revision]

    def trim(self) -> None:
        """Remove the oldest revisions above the size limit; call this between two commands."""
        most_bytes = self._most_bytes if self._asked_at >= self.complete_after else self._idle_bytes
        if self._size_bytes <= most_bytes:
            return
        parts = self._parts
        while parts and (self._size_bytes > most_bytes or parts[0].last <= self.complete_after):
            part = parts.popleft()
            self._size_bytes -= part.size_bytes
            self.complete_after = max(self.complete_after, part.last)
        if self._erased:
            self._erased = [each for each in self._erased if each[0] > self.complete_after]

    def after(self, revision: int) -> list[Event]:
        """The changes after a revision that is not below `complete_after`."""
        later: list[Sequence[Event]] = []
        for part in reversed(self._parts):
            if part.last <= revision:
                break
            later.append(part.events)
        if self._parts:
            self._asked_at = self._parts[-1].last
        if not later:
            return []
        first = later.pop()
        begin = bisect_right(first, revision, key=_REVISION)
        return [*first[begin:], *chain.from_iterable(reversed(later))]


def in_watch_range(key: bytes, asked: GetChanges) -> bool:
    """Whether `key` is in the range of the watch."""
    if asked.end is None:
        return key == asked.key
    return asked.key <= key and (not asked.end or key < asked.end)


def overlaps_watch(asked: GetChanges, key: bytes, end: bytes) -> bool:
    """Whether the watch has keys between `key` and before `end`."""
    if asked.end is None:
        return key <= asked.key and (not end or asked.key < end)
    return (not end or asked.key < end) and (not asked.end or key < asked.end)
