"""Deletions of long ranges, which take effect at once and are carried out later, in slices.

    CURRENT  20 start         end, deletion      an interval whose present records are all deleted
    CURRENT  21 deletion (8)  revision, deleted  what a deletion has deleted so far

A range deletion happens at one revision. Its entry only notes the interval. The records
stay where they are, but nobody sees them at that revision or later. Logged commands then delete
them, a limited number at a time, and shorten the interval (`MvccStore.apply_deferred`).

Rules of this file
- Intervals never overlap, and every record in one is older than its deletion. A write to a key in
  an interval first deletes the old record, and takes the key out of the interval.
- The number of deleted keys is known when the last interval of a range deletion is gone.
"""

from collections import Counter
from collections.abc import Iterator

import msgspec
from sortedcontainers import SortedDict

from raycons.runtime.state_machines.contract import State, Table

_CURRENT = Table.CURRENT
_INTERVAL = b"\x20"
_COUNT = b"\x21"
_AFTER_COUNTS = b"\x22"
_ID_BYTES = 8

# How many range deletions keep their numbers of deleted keys. Part of the log's format.
_MAX_COUNTS = 1024

Span = tuple[bytes, bytes]  # the first key, and the one after the last (b"": to the end)


class RangeTombstone(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An interval in its stored form."""

    end: bytes  # b"": it has none
    deletion: int


class DeletionCount(msgspec.Struct, array_like=True):
    """A range deletion in its stored form."""

    revision: int
    deleted: int = 0


class RangeDeletions:
    """The range deletions of a group."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.load()

    def load(self) -> None:
        scan, first = self._state.scan, len(_INTERVAL)
        decode_interval = msgspec.msgpack.Decoder(RangeTombstone).decode
        decode_counter = msgspec.msgpack.Decoder(DeletionCount).decode
        self._intervals: SortedDict[bytes, RangeTombstone] = SortedDict(
            (key[first:], decode_interval(row)) for key, row in scan(_CURRENT, _INTERVAL, _COUNT)
        )
        self._counters = {
            int.from_bytes(key[first:]): decode_counter(row)
            for key, row in scan(_CURRENT, _COUNT, _AFTER_COUNTS)
        }
        self._left = Counter(each.deletion for each in self._intervals.values())  # intervals, by id
        self._changed: set[int] = set()  # counters that `save` writes
        self.any = bool(self._intervals)  # if there are none, nobody need look for one
        self.finished: list[int] = []  # by this command

    def save(self) -> None:
        """Write the counters that a command changed."""
        if not self._changed:
            return
        for id in sorted(self._changed):
            self._state.put(_CURRENT, _count_key(id), msgspec.msgpack.encode(self._counters[id]))
        self._changed.clear()

    # --- what readers see -------------------------------------------------------------------------

    def hides(self, key: bytes, revision: int = 0) -> bool:
        """Whether a present record of `key` is deleted at `revision`; 0: now."""
        found = self._tombstone_at(key)
        return found is not None and self._counts(found[1], revision)

    def deleted_at(self, key: bytes) -> int:
        """The revision at which a present record of `key` is deleted; 0: it is not."""
        found = self._tombstone_at(key) if self.any else None
        return 0 if found is None else self._counters[found[1].deletion].revision

    def visible(self, span: Span, revision: int, reverse: bool) -> Iterator[tuple[Span, bytes]]:
        """The parts of a range that no range deletion hides at `revision`, in the requested order.

        With each part comes the beginning of the interval that follows it, or b"" for the last.
        """
        scan = self._scan_backward if reverse else self._scan_forward
        return scan(*span, revision)

    def _scan_forward(self, at: bytes, end: bytes, revision: int) -> Iterator[tuple[Span, bytes]]:
        for start in self._intervals.islice(max(0, self._intervals.bisect_right(at) - 1)):
            interval = self._intervals[start]
            if end and start >= end:
                break
            if not self._counts(interval, revision) or (interval.end and interval.end <= at):
                continue
            if start > at:
                yield (at, start), start
            if not interval.end:
                return
            at = interval.end
        if not end or at < end:
            yield (at, end), b""

    def _scan_backward(
        self, start: bytes, at: bytes, revision: int
    ) -> Iterator[tuple[Span, bytes]]:
        before = self._intervals.bisect_left(at) if at else None
        for first in self._intervals.islice(None, before, reverse=True):
            interval = self._intervals[first]
            if interval.end and interval.end <= start:
                break
            if not self._counts(interval, revision):
                continue
            if interval.end and (not at or interval.end < at):
                yield (interval.end, at), first
            at = first
            if at <= start:
                return
        yield (start, at), b""

    def after(self, span: Span, revision: int) -> Iterator[tuple[bytes, bytes, int]]:
        """The intervals in a range that were deleted after `revision`, each with its revision."""
        at, end = span
        for start in self._intervals.islice(max(0, self._intervals.bisect_right(at) - 1)):
            interval = self._intervals[start]
            if end and start >= end:
                return
            until = self._counters[interval.deletion].revision
            if until > revision and (not interval.end or interval.end > at):
                last = min(interval.end, end) if interval.end and end else interval.end or end
                yield max(start, at), last, until

    def begun_before(self, revision: int, span: Span) -> bool:
        """Whether there is an interval in the range that was deleted before `revision`."""
        return any(until < revision for _, _, until in self.after(span, 0))

    def _counts(self, interval: RangeTombstone, revision: int) -> bool:
        return not revision or revision >= self._counters[interval.deletion].revision

    def _tombstone_at(self, key: bytes) -> tuple[bytes, RangeTombstone] | None:
        """The interval with `key`, and its beginning."""
        place = self._intervals.bisect_right(key) - 1
        if place < 0:
            return None
        start, interval = self._intervals.peekitem(place)
        return None if interval.end and interval.end <= key else (start, interval)

    # --- changes ----------------------------------------------------------------------------------

    def begin(self, span: Span, revision: int) -> int:
        """Delete all present records in a range at `revision`; returns the range deletion's id."""
        id = max(self._counters, default=0) + 1
        self._counters[id] = DeletionCount(revision)
        self._changed.add(id)
        for (start, end), _ in [*self._scan_forward(*span, 0)]:
            self._add(start, RangeTombstone(end, id))
        for old in sorted(self._counters)[:-_MAX_COUNTS]:
            if old not in self._left:
                del self._counters[old]
                self._changed.discard(old)
                self._state.delete(_CURRENT, _count_key(old))
        return id

    def take(self, key: bytes) -> int | None:
        """Take `key` out of its interval; returns the range deletion that deletes it, or None."""
        found = self._tombstone_at(key)
        if found is None:
            return None
        start, interval = found
        after = key + b"\0"
        self._remove(start)
        if start < key:
            self._add(start, RangeTombstone(key, interval.deletion))
        if after != interval.end:
            self._add(after, interval)
        self._note_end(interval.deletion)
        return interval.deletion

    def first(self) -> tuple[Span, int]:
        """The first interval, and its range deletion."""
        start, interval = self._intervals.peekitem(0)
        return (start, interval.end), interval.deletion

    def shorten(self, reached: bytes | None) -> None:
        """The records of the first interval are deleted up to before `reached`; None: all."""
        start, interval = self._intervals.peekitem(0)
        self._remove(start)
        if reached is not None:
            self._add(reached, interval)
        self._note_end(interval.deletion)

    def revision(self, id: int) -> int:
        """The revision at which a range deletion takes effect."""
        return self._counters[id].revision

    def count_deleted(self, id: int) -> None:
        self._counters[id].deleted += 1
        self._changed.add(id)

    def deleted_count(self, id: int) -> tuple[int, bool] | None:
        """How many keys a range deletion has deleted, and whether these are all; None: it is
        unknown.
        """
        counter = self._counters.get(id)
        return None if counter is None else (counter.deleted, id not in self._left)

    def _add(self, start: bytes, interval: RangeTombstone) -> None:
        self._intervals[start] = interval
        self._left[interval.deletion] += 1
        self._state.put(_CURRENT, _INTERVAL + start, msgspec.msgpack.encode(interval))
        self.any = True

    def _remove(self, start: bytes) -> None:
        self._left[self._intervals.pop(start).deletion] -= 1
        self._state.delete(_CURRENT, _INTERVAL + start)

    def _note_end(self, id: int) -> None:
        if not self._left[id]:
            del self._left[id]
            self.finished.append(id)
            self.any = bool(self._intervals)


def _count_key(id: int) -> bytes:
    return _COUNT + id.to_bytes(_ID_BYTES)
