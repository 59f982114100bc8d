"""Writes the versioned pairs in the state: the current ones, and those that they replaced.

Rules of this file
- `revision` is that of the last change. Writes receive their revision as an argument, and the
  caller updates `revision` afterwards, so that all writes of a transaction share one.
- A record moves to the history when it is superseded, and never changes. Only deleted `BULK`
  records do not: watches see their deletion, but reads of older revisions no longer find them.
- Every command ends with `save`.
- Before a change of a key, `_apply_deferred_for` carries out what earlier commands left for later
(`current_records`).
"""

import struct
from collections.abc import Iterable, Sequence

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import Delete, DeleteDeferred, DeleteDone, Put
from raycons.runtime.state_machines.kv.keys import (
    BULK,
    ERASED,
    PAIR,
    REPLACED,
    REVISIONS,
    current_bounds,
)
from raycons.runtime.state_machines.kv.mvcc.current_records import (
    CurrentRecords,
    Examined,
    next_record,
)
from raycons.runtime.state_machines.kv.mvcc.history_details import HistoryDetails
from raycons.runtime.state_machines.kv.mvcc.history_size import HistorySize
from raycons.runtime.state_machines.kv.mvcc.recent import RecentChanges
from raycons.runtime.state_machines.kv.mvcc.undo import DISCARDED, Item, UndoLog
from raycons.runtime.state_machines.kv.records import (
    MILESTONE,
    REVISION_BYTES,
    create_and_version,
    pack_numbers,
    unpack_revision,
)

_COUNTERS = struct.Struct(">QQ")
_CURRENT = Table.CURRENT

# The most that a command deletes at once if it may leave the work for later, in addition to the
# limit for records. Part of the log's format.
AT_ONCE_BYTES = 256 * 1024
# With more keys, a deletion takes a revision, although all of them may be deleted already. Part of
# the log's format.
_MAX_EXAMINED = 5000

# With more, a transaction leaves nothing for later. Part of the log's format.
_MAX_ATTACHMENTS = 1000
_MAX_INTERVALS = 64  # that one command empties. Part of the log's format
# A record that is not copied to the history is only read, and counts as this many times smaller.
# Part of the log's format.
_UNCOPIED_SHARE = 4


class MvccStore(CurrentRecords):
    """The pairs of a group at all readable revisions."""

    def __init__(self, state: State, recent_bytes: int, bucket_bytes: int) -> None:
        super().__init__(state)
        self._get_all = state.get_all
        self._put = state.put
        self._put_all = state.put_all
        self._delete = state.delete
        self.history_size = HistorySize(state, bucket_bytes)
        self.undo = UndoLog(state, self.history_size)
        self.details = HistoryDetails(state)
        self.command_format = 0  # of the command that is being applied; 0 before the first
        self.command_term = 0
        self.recent = RecentChanges(0, recent_bytes)
        self._recent_bytes = recent_bytes
        # The most records that the current operation changes at once; 0: any number.
        self.deletes_at_once = self.puts_at_once = 0
        self.revision = 0
        self.compacted = 0  # the oldest revision that can be read
        self._stored = (0, 0)  # (revision, compacted) in the state

    def load(self) -> None:
        """Read the counters from the state, and what was left for later."""
        super().load()
        self.details.load()
        self.history_size.load()
        stored = self._get(_CURRENT, REVISIONS)
        self._stored = (0, 0) if stored is None else _COUNTERS.unpack(stored)
        self.revision, self.compacted = self._stored
        self.recent = RecentChanges(self.revision, self._recent_bytes)

    def save(self) -> None:
        """Write the overwritten records of the command, and the counters if they changed."""
        self.undo.save()
        self.history_size.save(self.command_format, self.compacted)
        self.deletions.save()
        counters = (self.revision, self.compacted)
        if counters != self._stored:
            self._put(_CURRENT, REVISIONS, _COUNTERS.pack(*counters))
            self._stored = counters

    # --- writing ----------------------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, revision: int) -> None:
        stored_key = PAIR + key
        self._apply_deferred_for(key)
        if self.attachments.any:
            self._detach(key)
        (old,) = self._get_all(_CURRENT, (stored_key,))  # which does not keep it in the cache
        if old is not None:
            self.undo.add(revision, key, old)
        record = next_record(revision, old, value)
        self._put(_CURRENT, stored_key, record)
        self.recent.add(revision, key, record)

    def put_all(self, puts: Sequence[Put]) -> None:
        """Carry out `puts` in order, each at its own revision, beginning with the next."""
        if len(puts) == 1:  # in half the time that `_put_many` takes
            self.revision += 1
            self.put(puts[0].key, puts[0].value, self.revision)
            return
        first = self.revision + 1
        self.revision += len(puts)
        self._put_many(puts, range(first, self.revision + 1))

    def put_at_one_revision(self, puts: Sequence[Put], revision: int) -> None:
        """Carry out `puts`, which have different keys, at one revision; perhaps later."""
        if 0 < self.puts_at_once < len(puts) and self._defer_puts(puts, revision):
            return
        self.undo.expect_one_revision()
        self._put_many(puts, [revision] * len(puts))

    def _put_many(self, puts: Sequence[Put], revisions: Sequence[int]) -> None:
        if self.has_deferred_work:
            for put in puts:
                self._apply_deferred_for(put.key)
        if self.attachments.any:
            for put in puts:
                self._detach(put.key)
        if not puts:
            return
        keys = [PAIR + put.key for put in puts]
        if len({*keys}) < len(keys):  # some puts replace others
            for put, revision in zip(puts, revisions, strict=True):
                self.put(put.key, put.value, revision)
            return
        records: list[bytes] = []
        overwritten: list[Item] = []
        size_bytes = 0
        found = self._get_all(_CURRENT, keys)
        for put, old, revision in zip(puts, found, revisions, strict=True):
            if old is None:
                header = pack_numbers(revision, revision, 1)
            else:
                overwritten.append((revision, put.key, old))
                size_bytes += len(put.key) + len(old)
                create, version = create_and_version(old, REVISION_BYTES)
                if version % MILESTONE == 0:
                    self.undo.set_landmark(revision, put.key, old)
                header = pack_numbers(revision, create, version + 1)
            records.append(header + put.value)
        self._put_all(_CURRENT, dict(zip(keys, records, strict=True)))
        self.undo.add_all(overwritten, size_bytes)
        self.recent.add_puts(revisions, puts, records)

    def delete(self, key: bytes, end: bytes | None, revision: int) -> int:
        """Delete `key`, or all keys from it to before `end`, at `revision`; returns the number."""
        # Make a list first, because a scan is invalid after a write.
        if end is None:
            self._apply_deferred_for(key)
            doomed = [(key, self._get(_CURRENT, PAIR + key))]
        else:
            doomed = list(self.scan(key, end)) if not end or key < end else []
        deleted = 0
        for each, record in doomed:
            if record is None:
                continue
            if end is not None:
                self._apply_deferred_for(each)
            self.recent.add(revision, each, None)
            self.undo.add_deleted(revision, each, self._history_record(each, record))
            if self.attachments.any:
                self._detach(each)
            self._delete(_CURRENT, PAIR + each)
            deleted += 1
        return deleted

    def _history_record(self, key: bytes, record: bytes) -> bytes:
        """What the history keeps of a record that is deleted."""
        return DISCARDED if self.command_format >= 5 and key.startswith(BULK) else record

    def _detach(self, key: bytes) -> None:
        """Remove the attachment of `key`, whose stored record is about to be superseded."""
        name = self.attachments.detach(key)
        keeps_details = name and self.command_format >= 4
        record = self._get(_CURRENT, PAIR + key) if keeps_details else None
        if record is not None:
            (mod,) = unpack_revision(record)
            self.details.add_lease(key, mod, self.revision + 1, name)

    # --- what is left for later -------------------------------------------------------------------

    def _defer_puts(self, puts: Sequence[Put], revision: int) -> bool:
        """Leave the work of `puts` for later, unless there is such a transaction already."""
        if self.deferred_puts.any or self.orphans.any:
            return False
        if self.attachments.any:
            bound = self.attachments.first_keys(_MAX_ATTACHMENTS + 1)
            if len(bound) > _MAX_ATTACHMENTS:
                return False
            for key in {put.key for put in puts}.intersection(bound):
                self._detach(key)
        self.deferred_puts.begin(puts, revision)
        first, last = self.deferred_puts.span
        self.recent.add_deferred_puts(revision, first, last + b"\0")
        return True

    def apply_deferred(self, records: int, size_bytes: int) -> int:
        """Carry out about this many of the changes that were left for later; returns the number."""
        if not self.deferred_puts.any:
            carry_out = self._erase if self.deletions.any else self._delete_orphans
            return carry_out(records, size_bytes)
        at = self.deferred_puts.revision
        puts = self.deferred_puts.take_next(records)
        for key, value in puts:
            self._put_deferred(key, value, at)
        return len(puts)

    def _apply_deferred_for(self, key: bytes) -> None:
        """Before a change of `key`: carry out what was left for later."""
        if self.deferred_puts.any:
            at = self.deferred_puts.revision
            value = self.deferred_puts.take(key)
            if value is not None:
                self._put_deferred(key, value, at)
        if self.deletions.any:
            self._delete_erased(key)
        if self.orphans.any:
            self._delete_orphan(key)

    def _put_deferred(self, key: bytes, value: bytes, revision: int) -> None:
        if 0 < self.deletions.deleted_at(key) < revision:
            self._delete_erased(key)
        old = self._get(_CURRENT, PAIR + key)
        if old is not None and revision > self.compacted:
            self.undo.add_later(REPLACED, revision, key, old)
        self._put(_CURRENT, PAIR + key, next_record(revision, old, value))

    def delete_all(self, asked: Delete, now: int, revision: int) -> DeleteDone | DeleteDeferred:
        """Carry out `asked` at `revision`; `now` is the revision if there is nothing to delete."""
        key, end = asked.key, asked.end
        if self.deletes_at_once and end is not None and (not end or key < end):
            deletion = self._delete_later(key, end, revision)
            if deletion is not None:
                return DeleteDeferred(revision, deletion)
        deleted = self.delete(key, end, revision)
        return DeleteDone(revision if deleted else now, deleted)

    def _delete_later(self, key: bytes, end: bytes, revision: int) -> int | None:
        """Delete a long range at `revision`, but leave the work to `apply_deferred`.

        Returns the id of the range deletion. None: `delete` has to do it at once, and nothing was
        done.
        """
        if self.deferred_puts.any and self.deletions.begun_before(
            self.deferred_puts.revision, (key, end)
        ):
            return None  # its intervals would not have the keys that the deferred put has set there
        if self.deletable(self.scan(key, end), self.deletes_at_once) is not None:
            return None
        self.recent.add_range_deletion(revision, key, end)
        return self.deletions.begin((key, end), revision)

    def deletable(self, examined: Iterable[Examined], at_most: int) -> list[bytes] | None:
        """The keys that are not deleted yet; None: too many or too large to delete them at once."""
        keys: list[bytes] = []
        size_bytes = 0
        for place, (key, record) in enumerate(examined):
            if record is not None:
                keys.append(key)
                size_bytes += len(record)
            if len(keys) > at_most or size_bytes > AT_ONCE_BYTES or place == _MAX_EXAMINED:
                return None
        return keys

    def next_erased_bytes(self) -> int:
        """The size of the next record that `apply_deferred` moves to the history, or 0."""
        if self.deferred_puts.any:
            return 0
        if not self.deletions.any:
            return sum(len(self._get(_CURRENT, PAIR + key) or b"") for key in self.orphans.next(1))
        (key, end), id = self.deletions.first()
        if self.deletions.revision(id) <= self.compacted:
            return 0
        for each, record in self._stored_between(key, end):
            return 0 if self._history_record(each, record) is DISCARDED else len(record)
        return 0

    def _erase(self, records: int, size_bytes: int) -> int:
        """Delete about this many of the hidden records, up to about this size; returns the
        number.
        """
        deleted = 0
        for _ in range(_MAX_INTERVALS):
            if not self.deletions.any or deleted >= records or size_bytes <= 0:
                break
            sizes = self._erase_first(records - deleted, size_bytes)
            deleted += len(sizes)
            size_bytes -= sum(sizes)
        return deleted

    def _erase_first(self, records: int, size_bytes: int) -> list[int]:
        """Delete records from the first interval; returns the size that each counts as."""
        (key, end), id = self.deletions.first()
        doomed: list[tuple[bytes, bytes]] = []
        sizes: list[int] = []
        reached: bytes | None = None
        for each, record in self._stored_between(key, end):
            if len(doomed) == records or size_bytes <= 0:
                reached = each
                break
            doomed.append((each, record))
            sizes.append(self._erased_bytes(id, each, record))
            size_bytes -= sizes[-1]
        for each, record in doomed:
            self._note_erased(id, each, record)
        if doomed:
            _, last = current_bounds(key, reached or end)
            self.state.clear(_CURRENT, [PAIR + each for each, _ in doomed], last)
        self.deletions.shorten(reached)
        return sizes

    def _erased_bytes(self, id: int, key: bytes, record: bytes) -> int:
        is_dead = self.command_format >= 5 and self.deletions.revision(id) <= self.compacted
        is_copied = not is_dead and self._history_record(key, record) is record
        return len(record) if is_copied else len(record) // _UNCOPIED_SHARE

    def _delete_erased(self, key: bytes) -> None:
        """Before a change of `key`: carry out the range deletion that hides its record, if any."""
        id = self.deletions.take(key)
        if id is not None:
            record = self._get(_CURRENT, PAIR + key)
            if record is not None:
                self._note_erased(id, key, record)
                self._delete(_CURRENT, PAIR + key)

    def _note_erased(self, id: int, key: bytes, record: bytes) -> None:
        at = self.deletions.revision(id)
        if self.orphans.any and self.orphans.hides(key, at):
            at = self.orphans.deleted_at(key)
        else:
            self.deletions.count_deleted(id)
        self._note_deleted(at, key, record)

    def _note_deleted(self, revision: int, key: bytes, record: bytes) -> None:
        if revision > self.compacted:  # otherwise nobody can read the record any more
            self.undo.add_later(ERASED, revision, key, self._history_record(key, record))
        if self.attachments.any:
            self._detach(key)

    def delete_keys_of(self, lease: int, revision: int) -> None:
        """Delete the keys of a lease at `revision`, but leave the work to `apply_deferred`."""
        self.recent.add_range_deletion(revision, *self.orphans.begin(lease, revision))

    def _delete_orphans(self, records: int, size_bytes: int) -> int:
        """Delete about this many records whose lease has ended, up to about this size."""
        deleted = 0
        while self.orphans.any and deleted < records and size_bytes > 0:
            keys = self.orphans.next(records - deleted)
            for key in keys:
                size_bytes -= self._delete_orphan(key)
                deleted += 1
                if size_bytes <= 0:
                    break
            if keys:
                self.orphans.advance_past(key)
            else:
                self.orphans.finish()
        return deleted

    def _delete_orphan(self, key: bytes) -> int:
        """Before a change of `key`: delete its record, if its lease has ended."""
        at = self.orphans.deleted_at(key)
        record = self._get(_CURRENT, PAIR + key) if at else None
        if record is None:
            return 0
        self._note_deleted(at, key, record)
        self._delete(_CURRENT, PAIR + key)
        return len(record)
