"""Compaction: removes old revisions, at once for readers, and gradually from the disk.

A compaction is one logged command. It only raises the revision below which reads are refused. A
landmark (see `undo`) is then dead if its record ended at or before that revision; a page of
overwritten records is dead if this holds for all of them. Sweeps delete both: each is a command
that checks some pages, beginning with the oldest, and advances a cursor in the state. Dead records
do not belong to the logical state, so a comparison of two replicas does not depend on their sweeps.

The leader compacts by itself when the history has too many revisions or bytes. Bytes can pile up
within seconds, so it first gives the scans and watches that are in progress some time to read them.
"""

from itertools import zip_longest
from math import inf

import msgspec

from raycons.config import MIB
from raycons.runtime.state_machines.contract import Live, State, Table
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    CompactDone,
    Failed,
    FailureCode,
    Sweep,
    SweepDone,
)
from raycons.runtime.state_machines.kv.keys import ERASED, PAGE, REPLACED, SIZES, SWEEP, page_key
from raycons.runtime.state_machines.kv.mvcc import history_details
from raycons.runtime.state_machines.kv.mvcc.undo import (
    Item,
    items_of,
    landmark_of,
    replaced_key_lists,
)
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import REVISION_BYTES, pack_revision, unpack_revision
from raycons.runtime.state_machines.kv.settings import KeyValueSettings, invalid_failure

# Limits the work of one entry, regardless of the client's request. Part of the log's format.
_MAX_SWEEP_RECORDS = 4096
_MAX_SWEEP_BYTES = 4 * MIB  # of pages, since format 5

# Landmarks are read in order to delete them as a range, which is worthwhile for many small ones.
_MIN_COMPARED = 32
_MAX_COMPARED_BYTES = MIB // 8

GRACE_US = 30_000_000  # for which history beyond `keep_bytes` stays
FAR_TOO_LARGE = 4  # times `keep_bytes`; a larger history is compacted at once
# Sweeps per command while writers outpace them. The leader has one such command in flight.
CATCH_UP_SWEEPS = 8


class _SweepProgress(msgspec.Struct, frozen=True, array_like=True):
    """The progress of the sweeps."""

    swept: int = 0  # the last compaction whose dead records are all deleted
    cursor: bytes = PAGE  # where the first remaining page may be
    noted: bytes = b""  # the cursor in the history details


def future_compaction_failure(revision: int, newest: int) -> Failed:
    """The answer to the compaction of a revision that has not happened."""
    message = f"cannot compact revision {revision}; the newest is {newest}"
    return Failed(FailureCode.FUTURE_REVISION, newest, message)


def repeated_compaction_failure(oldest: int) -> Failed:
    """The answer to a compaction that would remove nothing."""
    return Failed(FailureCode.COMPACTED, oldest, f"revisions below {oldest} are compacted already")


class Compaction:
    """Decides which records are dead, and deletes them."""

    def __init__(self, versions: MvccStore, state: State, settings: KeyValueSettings) -> None:
        self._versions = versions
        self._state = state
        self._settings = settings
        self._progress = _SweepProgress()
        self._decoder = msgspec.msgpack.Decoder(_SweepProgress)
        self._planned = (0, 0)  # a compaction by size, and its time; only this replica knows it
        self._is_behind = False  # the next compaction came due before the sweeps had finished

    def load(self) -> None:
        stored = self._state.get(Table.CURRENT, SWEEP)
        self._progress = _SweepProgress() if stored is None else self._decoder.decode(stored)

    def compact(self, command: Compact) -> CompactDone | Failed:
        """Refuse reads below the command's revision from now on."""
        versions = self._versions
        if command.revision < 0:
            return invalid_failure("the revision of a compaction is 0 or more")
        if command.revision > versions.revision:
            return future_compaction_failure(command.revision, versions.revision)
        if command.revision <= versions.compacted:
            return repeated_compaction_failure(versions.compacted)
        versions.compacted = command.revision
        return CompactDone(versions.revision, versions.compacted)

    def sweep(self, command: Sweep) -> SweepDone | Failed:
        """Check the next pages of overwritten records, and delete the dead ones."""
        if command.records < 1:
            return invalid_failure("a sweep looks at 1 record or more")
        compacted = self._versions.compacted
        if self._progress.swept == compacted:
            return SweepDone(0, True)
        self._versions.undo.save()  # or the cursor could pass records that are not written yet
        left = min(command.records, _MAX_SWEEP_RECORDS)
        left_bytes = _MAX_SWEEP_BYTES if self._versions.command_format >= 5 else inf
        dead: list[bytes] = []
        deleted = 0
        swept, cursor = compacted, page_key(compacted + 1)
        for stored_key, page in self._state.scan(Table.HISTORY, self._progress.cursor, cursor):
            (last,) = unpack_revision(page)
            if last > compacted or deleted >= left or left_bytes <= 0:
                cursor = stored_key
                if last <= compacted:
                    swept = self._progress.swept
                break
            items = items_of(page)
            deleted += len(items)
            left_bytes -= len(page)
            dead.append(stored_key)
            dead += [landmark for item in items if (landmark := landmark_of(item)) is not None]
        for stored_key in dead:
            self._state.delete(Table.HISTORY, stored_key)
        noted = self._progress.noted
        if swept == compacted:  # all dead pages are deleted
            listed, finished = self._sweep_lists(left - deleted)
            deleted += listed
            swept_notes, noted = self._versions.details.sweep(
                compacted, noted, max(0, left - deleted)
            )
            deleted += swept_notes
            if noted or not finished:
                swept = self._progress.swept
        self._progress = _SweepProgress(swept, cursor, noted)
        stored = self._progress if noted else (swept, cursor)  # as earlier releases store it
        self._state.put(Table.CURRENT, SWEEP, msgspec.msgpack.encode(stored))
        return SweepDone(deleted, swept == compacted)

    def _sweep_lists(self, most: int) -> tuple[int, bool]:
        """Delete the next lists of keys, and their landmarks.

        Returns the number of keys, and whether no dead lists are left. After a compaction, commands
        that carry out earlier ones add nothing to these (`MvccStore`).
        """
        lists: list[tuple[bytes, list[Item]]] = []
        deleted, finished = 0, True
        for how in (ERASED, REPLACED):
            end = how + pack_revision(self._versions.compacted + 1)
            for stored_key, items in replaced_key_lists(self._state, how, end):
                if deleted >= most:
                    finished = False
                    break
                lists.append((stored_key, items))
                deleted += len(items)
        for stored_key, items in lists:
            self._state.delete(Table.HISTORY, stored_key)
            self._delete_landmarks([*filter(None, map(landmark_of, items))])
        return deleted, finished

    def _delete_landmarks(self, landmarks: list[bytes]) -> None:
        end = landmarks[-1] + b"\0"
        if len(landmarks) >= _MIN_COMPARED and self._are_adjacent(landmarks, end):
            self._state.clear(Table.HISTORY, landmarks, end)
            return
        for landmark in landmarks:
            self._state.delete(Table.HISTORY, landmark)

    def _are_adjacent(self, landmarks: list[bytes], end: bytes) -> bool:
        """Whether no other record lies between them; False if that takes too long to find out."""
        left_bytes = _MAX_COMPARED_BYTES
        between = self._state.scan(Table.HISTORY, landmarks[0], end)
        for landmark, (stored_key, record) in zip_longest(landmarks, between, fillvalue=(b"", b"")):
            left_bytes -= len(record)
            if stored_key != landmark or left_bytes < 0:
                return False
        return True

    @property
    def is_sweeping(self) -> bool:
        """Whether dead records are left."""
        return self._progress.swept < self._versions.compacted

    def due(self, time_us: int) -> tuple[Compact | Sweep, ...]:
        """The operations that the leader should propose now."""
        versions, keep = self._versions, self._settings.keep_revisions
        too_large = self._size_limit_revision(time_us)
        # Compact in large steps, so that there are few commands, and sweeps can delete whole pages.
        too_long = keep > 0 and versions.revision - versions.compacted > 2 * keep
        self._is_behind = self.is_sweeping and (self._is_behind or too_long or too_large > 0)
        if too_large:  # before the sweeps, so that the bound holds while they lag
            return (Compact(too_large),)
        if self.is_sweeping:
            count = CATCH_UP_SWEEPS if self._is_behind else 1
            return (Sweep(self._settings.sweep_records),) * count
        return (Compact(versions.revision - keep),) if too_long else ()

    def _size_limit_revision(self, time_us: int) -> int:
        """The revision to compact now because of the history's size; 0: none."""
        size, keep_bytes = self._versions.history_size, self._settings.keep_bytes
        excess = size.compaction_target(keep_bytes)
        if not excess or size.compaction_target(FAR_TOO_LARGE * keep_bytes):
            return excess
        if self._planned[0] <= self._versions.compacted:
            self._planned = excess, time_us + GRACE_US
        revision, at_us = self._planned
        return min(revision, excess) if time_us >= at_us else 0

    def liveness(self) -> Live:
        """See Machine: a function that is False for dead records."""
        compacted = self._versions.compacted

        def live(table: Table, key: bytes, value: bytes) -> bool:
            if table != Table.HISTORY:
                return key != SWEEP
            if key == SIZES:
                return True
            if key.startswith(PAGE):
                (last,) = unpack_revision(value)
                return bool(last > compacted)
            if key.startswith(history_details.PREFIXES):
                return history_details.needed_until(key, value) > compacted
            if key.startswith((ERASED, REPLACED)):
                (until,) = unpack_revision(key, len(ERASED))
                return bool(until > compacted)
            (until,) = unpack_revision(key, len(key) - REVISION_BYTES)
            return bool(until > compacted)

        return live
