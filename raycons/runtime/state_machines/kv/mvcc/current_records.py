"""The present records of keys, as readers see them.

Some stored records are out of date, because commands may leave work for later: a long transaction
has set the key (`deferred_puts`), or it was deleted, with a range of keys (`range_deletions`) or
with its lease (`orphans`). There are no deferred puts and orphans at the same time.
"""

import heapq
from collections.abc import Iterator
from operator import itemgetter

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import Attachments
from raycons.runtime.state_machines.kv.commands import KeyValue
from raycons.runtime.state_machines.kv.keys import PAIR, current_bounds
from raycons.runtime.state_machines.kv.mvcc.deferred_puts import DeferredPuts
from raycons.runtime.state_machines.kv.mvcc.orphans import OrphanedKeys
from raycons.runtime.state_machines.kv.mvcc.range_deletions import RangeDeletions
from raycons.runtime.state_machines.kv.records import (
    REVISION_BYTES,
    create_and_version,
    decode_pair,
    pack_numbers,
)

_CURRENT = Table.CURRENT  # an attribute of an enum is slow to look up for hundreds of puts

Examined = tuple[bytes, bytes | None]  # a key and its record; None: it is deleted


class CurrentRecords:
    """The records of a group's keys, now and as far as they were the same at older revisions."""

    def __init__(self, state: State) -> None:
        self.state = state
        self._get = state.get
        self.attachments = Attachments(state)
        self.deferred_puts = DeferredPuts(state)
        self.deletions = RangeDeletions(state)
        self.orphans = OrphanedKeys(state, self.attachments)

    def load(self) -> None:
        """Read from the state what was left for later."""
        self.attachments.load()
        self.deferred_puts.load()
        self.deletions.load()
        self.orphans.load()

    def get(self, key: bytes) -> KeyValue | None:
        record = self.record(key)
        return None if record is None else decode_pair(key, record)

    @property
    def has_deferred_work(self) -> bool:
        """Whether some present records are not what `record` returns."""
        return self.deletions.any or self.deferred_puts.any or self.orphans.any

    def record(self, key: bytes, revision: int = 0) -> bytes | None:
        """The present record of `key`, unless it is newer or deleted at `revision`; 0: now."""
        if self.deferred_puts.any:
            value = self.deferred_puts.value(key, revision)
            if value is not None:
                return self._deferred_record(key, value, revision)
        if self.deletions.any and self.deletions.hides(key, revision):
            return None
        if self.orphans.any and self.orphans.hides(key, revision):
            return None
        return self._get(_CURRENT, PAIR + key)

    def _deferred_record(self, key: bytes, value: bytes, revision: int) -> bytes | None:
        """The record that `key` will have when its deferred put is carried out; None: it is
        deleted.
        """
        at, erased_at = self.deferred_puts.revision, self.deletions.deleted_at(key)
        if erased_at > at and (not revision or revision >= erased_at):
            return None
        old = None if 0 < erased_at < at else self._get(_CURRENT, PAIR + key)
        return next_record(at, old, value)

    def scan(
        self, key: bytes, end: bytes, revision: int = 0, *, reverse: bool = False
    ) -> Iterator[Examined]:
        """The records from `key` to before `end` that `record` returns at `revision`."""
        if self.deletions.any:
            rows = self._not_deleted(key, end, revision, reverse)
        else:
            rows = self._stored_between(key, end, reverse)
        if self.deferred_puts.any and (not revision or revision >= self.deferred_puts.revision):
            return self._with_deferred(rows, key, end, revision, reverse)
        if self.orphans.any:
            hides = self.orphans.hides
            return ((each, None if hides(each, revision) else record) for each, record in rows)
        return rows

    def _stored_between(
        self, key: bytes, end: bytes, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """The stored records from `key` to before `end`, even those that are out of date."""
        rows = self.state.scan(_CURRENT, *current_bounds(key, end), reverse=reverse)
        return ((stored_key[len(PAIR) :], record) for stored_key, record in rows)

    def _with_deferred(
        self, rows: Iterator[Examined], key: bytes, end: bytes, revision: int, reverse: bool
    ) -> Iterator[Examined]:
        deferred = self.deferred_puts.between(key, end, reverse=reverse)
        upcoming = next(deferred, None)
        for each, record in rows:
            while upcoming is not None and upcoming != each and (upcoming < each) is not reverse:
                yield upcoming, self.record(upcoming, revision)
                upcoming = next(deferred, None)
            if upcoming == each:
                yield each, self.record(each, revision)
                upcoming = next(deferred, None)
            else:
                yield each, record
        while upcoming is not None:
            yield upcoming, self.record(upcoming, revision)
            upcoming = next(deferred, None)

    def _not_deleted(
        self, key: bytes, end: bytes, revision: int, reverse: bool
    ) -> Iterator[Examined]:
        for (first, last), hidden in self.deletions.visible((key, end), revision, reverse):
            if last == first + b"\0":  # a key that was set again; this is faster than a scan
                record = self._get(_CURRENT, PAIR + first)
                if record is not None:
                    yield first, record
            else:
                yield from self._stored_between(first, last, reverse)
            if hidden:
                yield hidden, None  # so that a reader can stop after any number of intervals

    def deleted_after(
        self, key: bytes, end: bytes | None, revision: int
    ) -> Iterator[tuple[int, bytes, bytes]]:
        """The records that were deleted after `revision`, but remain; each with its revision."""
        last = key + b"\0" if end is None else end
        erased = self._deleted_after(key, last, revision)
        if not self.orphans.any:
            return erased
        orphaned = (
            (at, each, self._get(_CURRENT, PAIR + each) or b"")
            for at, each in self.orphans.after(key, last, revision)
        )
        rows = heapq.merge(erased, orphaned, key=itemgetter(1))
        # If a key is in both, the first deletion counts.
        return (row for row in rows if row[0] == self._deleted_at(row[1]))

    def _deleted_at(self, key: bytes) -> int:
        """The revision at which a present record of `key` is deleted; 0: it is not."""
        both = self.deletions.deleted_at(key), self.orphans.deleted_at(key)
        return min(filter(None, both), default=0)

    def _deleted_after(
        self, key: bytes, last: bytes, revision: int
    ) -> Iterator[tuple[int, bytes, bytes]]:
        for first, until, at in self.deletions.after((key, last), revision):
            stored = self._stored_between(first, until)
            deferred = self._hidden_deferred(first, until, at)
            for each, record in heapq.merge(stored, deferred, key=itemgetter(0)):
                yield at, each, record

    def _hidden_deferred(
        self, key: bytes, end: bytes, erased_at: int
    ) -> Iterator[tuple[bytes, bytes]]:
        if self.deferred_puts.any and erased_at > self.deferred_puts.revision:
            for each in self.deferred_puts.between(key, end):
                record = self.record(each, self.deferred_puts.revision)
                if record is not None:
                    yield each, record


def next_record(revision: int, old: bytes | None, value: bytes) -> bytes:
    """The record of a key that is set to `value` at `revision`; it replaces `old`."""
    if old is None:
        return pack_numbers(revision, revision, 1) + value
    create, version = create_and_version(old, REVISION_BYTES)
    return pack_numbers(revision, create, version + 1) + value
