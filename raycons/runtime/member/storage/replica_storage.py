"""A group's records in the member's store: log, hard state, applied state, and their compaction.

This part is the same for every protocol with a log. Subclasses define the format of the log
(`raft_storage`, `paxos_storage`).

The store's write-ahead log keeps the order of all writes: an entry is written before its changes of
the state, and these before the entry is removed from the log. The shell calls `sync`. The storage
only tracks which of its writes are durable.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    EntryId,
    InstallSnapshot,
    SnapshotMeta,
    StageChunk,
    WriteNumber,
)
from raycons.consensus.quorum import Index
from raycons.runtime.member.storage.layout import GroupKeys, LogBase, ReplicaIdentity, StateHeader
from raycons.runtime.member.storage.log_size import LogSize, LogTruncation, NeededLog
from raycons.runtime.member.storage.regions import delete_other_generations
from raycons.runtime.member.storage.state import CHUNK_BYTES, CHUNK_OPERATIONS, WriteBehindState
from raycons.runtime.member.storage.state_view import SnapshotInstaller
from raycons.runtime.store.contract import Batch, DeletionHint, Space, Store

_encode = msgspec.msgpack.Encoder().encode


class CompactableLog(Protocol):
    """The part of a replica's log that the storage needs."""

    base: EntryId

    def compact(self, through: Index) -> EntryId:
        """Remove the entries up to `through`; returns the id of that entry."""


class ReplicaStorage:
    """The records of one replica in the store."""

    start: Any  # the initial state of the protocol's replica
    log: CompactableLog

    def __init__(
        self,
        store: Store,
        group: int,
        settings: MemberSettings,
        identity: ReplicaIdentity,
        header: StateHeader,
        log_bytes: int,
    ) -> None:
        """A subclass reads these values from the store, and sets `start` and `log`.

        `log_bytes` is the size of the log after the applied state.
        """
        self._store = store
        self._group = group
        self._keys = GroupKeys(group)
        self.identity = identity
        delete_other_generations(store, group, header.generation)  # a crash may have left one
        # Writing a chunk delays a replica by some milliseconds. Different chunk sizes on each
        # replica make it unlikely that two are delayed at once, so a quorum stays available.
        sixths = 6 + identity.id % 3
        self.state = WriteBehindState(
            store,
            group,
            header.generation,
            header_key=self._keys.state,
            applied=(header.index, header.term),
            time_us=header.time_us,
            chunk_operations=CHUNK_OPERATIONS * sixths // 6,
            chunk_bytes=CHUNK_BYTES * sixths // 6,
        )
        # The configuration in force at the stored header, and applied ones that the header may
        # lack.
        self._configurations = [
            (header.configuration_index, header.configuration),
            *header.upcoming,
        ]
        self._size = LogSize(header.log_bytes + log_bytes, settings.log_limit_bytes)

        self._state_written: Index = header.index  # in the store, but possibly not on disk
        self._state_durable: Index = header.index
        # the next state to become durable, and the write that makes it so
        self._state_awaited: tuple[WriteNumber, Index] | None = None
        # The id of the snapshot that is being received, and its staging area.
        self.staging: tuple[int, SnapshotInstaller] | None = None
        self._sweep_after: WriteNumber = 0  # delete old generations when this write is durable

    @property
    def pending_configurations(self) -> list[tuple[Index, Configuration]]:
        """The configurations that were chosen, but not in force, at the last write of the state."""
        return self._configurations[1:]

    @property
    def log_is_long(self) -> bool:
        return self._size.exceeds_limit

    @property
    def log_bytes(self) -> int:
        """The approximate size of the log."""
        return self._size.bytes

    def set_disk_pressure(self, *, scarce: bool) -> None:
        """Keep a shorter log while the disk is nearly full."""
        self._size.set_disk_pressure(scarce=scarce)

    # --- the log --------------------------------------------------------------------------------

    def persist(self, effect: Any) -> None:
        """Write an effect of the replica, without a sync."""
        raise NotImplementedError

    def _write(self, batch: Batch, number: WriteNumber) -> None:
        self._store.write(batch)
        if self._state_written > self._state_durable and self._state_awaited is None:
            # The state written before this write becomes durable with it.
            self._state_awaited = number, self._state_written

    def durable(self, number: WriteNumber, needed: NeededLog) -> Index | None:
        """All writes up to `number` are on disk; returns the new start of the log if it was cut.

        Keeps the `needed` entries, unless the log far exceeds its limit.
        """
        if self._sweep_after and number >= self._sweep_after:
            if self.staging is None:
                self._sweep_after = 0
                delete_other_generations(self._store, self._group, self.state.generation)
        if self._state_awaited is None or number < self._state_awaited[0]:
            return None
        self._state_durable = max(self._state_durable, self._state_awaited[1])
        self._state_awaited = None
        return self._truncate_log(needed)

    def _truncate_log(self, needed: NeededLog) -> Index | None:
        """Remove the start of a log that is too long, as far as the state is durable."""
        if self.log.base.index > self._state_durable:
            return None  # this turn replaced the log, and `install` will follow
        cut = self._size.truncation_point(self._state_durable, needed)
        return None if cut is None else self._cut(cut)

    def discard_log(self, through: Index) -> None:
        """Remove the log up to `through`, unless the state is not durable that far yet."""
        if self.log.base.index < through <= self._state_durable:
            self._cut(self._size.forced_truncation(through))

    def _cut(self, cut: LogTruncation) -> Index:
        keys = self._keys
        first = self.log.base.index + 1
        batch = Batch()
        start, end = keys.entry(first), keys.entry(cut.through + 1)
        batch.delete_range(Space.LOG, start, end)
        batch.freed = (DeletionHint(Space.LOG, start, end, cut.size_bytes),)
        self._begin_log_after(cut.through, batch)
        self._store.write(batch)
        return cut.through

    def _begin_log_after(self, through: Index, batch: Batch) -> None:
        """Remove the log up to `through`, in memory and through `batch` in the store."""
        raise NotImplementedError

    # --- the state ------------------------------------------------------------------------------

    def configuration_applied(self, index: Index, configuration: Configuration) -> None:
        """A configuration was applied; headers from `index` on include it."""
        self._configurations.append((index, configuration))

    def flush_chunk(self) -> bool:
        """Write one chunk of applied state, without a sync; False if there was none."""
        written = self.state.flush_chunk(self._header)
        if written is None:
            return False
        self._state_written = written[0]
        self._size.note_flushed(written[0])
        return True

    def _header(self, index: Index, term: int, time_us: int) -> bytes:
        known = self._configurations
        while len(known) > 1 and known[1][0] + known[1][1].window <= index:
            known.pop(0)
        generation, upcoming = self.state.generation, _pending_configurations(known, index)
        return _encode(
            StateHeader(generation, index, term, *known[0], self._size.bytes, time_us, upcoming)
        )

    # --- snapshots ------------------------------------------------------------------------------

    def snapshot_meta(self) -> SnapshotMeta:
        """The metadata for a view of the state that is opened now."""
        at, known = self.state.applied[0], list(self._configurations)
        while len(known) > 1 and known[1][0] + known[1][1].window <= at:
            known.pop(0)
        index, configuration = known[0]
        upcoming = _pending_configurations(known, at)
        return SnapshotMeta(self.state.applied, self.state.time_us, configuration, index, upcoming)

    def stage(self, effect: StageChunk, pause: Callable[[], None] = lambda: None) -> None:
        """Write a piece of a snapshot to the next generation; see `SnapshotInstaller.add`."""
        if effect.sequence == 0:
            generation = self.state.generation + 1
            self.staging = effect.snapshot, SnapshotInstaller(self._store, self._group, generation)
        assert self.staging is not None and self.staging[0] == effect.snapshot
        self.staging[1].add(effect.data, pause)

    def unstage(self) -> None:
        """Discard an incomplete snapshot."""
        self.staging = None
        delete_other_generations(self._store, self._group, self.state.generation)

    def install(self, effect: InstallSnapshot) -> None:
        """Switch to the staged generation, in one batch with all other changes."""
        assert self.staging is not None and self.staging[0] == effect.snapshot
        generation = self.staging[1].generation
        self.staging = None
        keys, meta = self._keys, effect.meta
        index, term = meta.last
        self._size.reset()
        self._configurations = [(meta.configuration_index, meta.configuration), *meta.upcoming]
        header = StateHeader(
            generation, index, term, *self._configurations[0], 0, meta.time_us, meta.upcoming
        )
        batch = Batch()
        self._replace_log(index, batch)
        batch.put(Space.META, keys.log_base, _encode(LogBase(index, term, meta.time_us)))
        batch.put(Space.META, keys.hard_state, _encode(effect.hard_state))
        batch.put(Space.META, keys.state, _encode(header))
        self._write(batch, effect.number)
        self._state_written = index
        self._state_awaited = effect.number, index
        self._sweep_after = effect.number
        self.state.switch_to(generation, (index, term), meta.time_us)

    def _replace_log(self, last: Index, batch: Batch) -> None:
        """Replace the log, through `batch`, by a state that includes everything up to `last`."""
        raise NotImplementedError


def _pending_configurations(
    known: Sequence[tuple[Index, Configuration]], index: Index
) -> tuple[tuple[Index, Configuration], ...]:
    """The configurations that were chosen by entry `index`, but are not in force there."""
    return tuple(each for each in known[1:] if each[0] <= index)
