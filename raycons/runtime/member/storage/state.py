"""A group's applied state, which is collected in memory and written to the store later.

Writing each applied command to the store at once would cost more than all other work for it. So the
changes are collected in chunks. A chunk ends at the end of an entry, and is written later in one
batch, with a header that names its last entry. After a crash, missing changes are applied again
from the log, which keeps all entries above `applied_in_store`.

    put --> open chunk --end_entry--> sealed chunks --write_out--> store
    get: open chunk, then a cache that includes all sealed chunks of CURRENT, then store

The cache has no superseded records, which are written once and rarely read.
"""

import heapq
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from raycons.runtime.member.storage.regions import PREFIX_BYTES, SPACES, state_prefix
from raycons.runtime.member.storage.state_view import StateView
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.store.contract import DELETE, PUT, Batch, DeletionHint, Operation, Space, Store
from raycons.util.buggify import buggify

_ABSENT: Final = b"\0raycons: no such key in this dict"  # compared by identity
_RECORD_OVERHEAD_BYTES = 150  # the memory of a pair in a dict, without its bytes

# Smaller chunks are slower: a key that changes several times in a chunk is written only once.
CHUNK_OPERATIONS = 4000
CHUNK_BYTES = 2 * 1024 * 1024
WORTH_CLEARING = 32  # readers pass a few tombstones of keys faster than one of a range

# The size of what a chunk deletes is estimated from a sample, which ends at one of these limits.
_SAMPLE_KEYS = 64
_SAMPLE_BYTES = 1024 * 1024
_GOLDEN = 0.6180339887  # steps of this share of a list spread over it evenly, however few they are

MakeHeader = Callable[[int, int, int], bytes]


class _Chunk:
    """The changes of some entries up to `index`, with the last value of each key; None: deleted."""

    __slots__ = ("cleared", "index", "retracted", "sorted_keys", "tables", "term", "time_us")

    def __init__(self) -> None:
        self.tables: tuple[dict[bytes, bytes | None], ...] = ({}, {})
        self.sorted_keys: tuple[list[bytes], ...] = ([], [])
        # the keys that were deleted together, each time with the end of their range
        self.cleared: list[tuple[Table, Sequence[bytes], bytes]] = []
        self.retracted: list[tuple[Table, bytes]] = []  # keys that existed only in this chunk
        self.index = 0
        self.term = 0
        self.time_us = 0

    def __len__(self) -> int:
        return len(self.tables[0]) + len(self.tables[1])

    def drop_retracted(self) -> None:
        """Forget the keys that the store never had, so that it gets no tombstones for them."""
        if self.retracted:
            for table, key in self.retracted:
                if self.tables[table].get(key, b"") is None:
                    del self.tables[table][key]
            self.retracted, self.sorted_keys = [], ([], [])

    def keys_between(self, table: Table, start: bytes, end: bytes, reverse: bool) -> list[bytes]:
        """The changed keys from `start` to before `end`, in the requested order."""
        keys, values = self.sorted_keys[table], self.tables[table]
        if len(keys) < len(values):
            # A dict keeps its insertion order, so new keys are at the end. Sorting a sorted list
            # with a short unsorted tail takes about one pass.
            keys.extend(islice(values, len(keys), None))
            keys.sort()
        found = keys[bisect_left(keys, start) : bisect_left(keys, end)]
        if reverse:
            found.reverse()
        return found


class WriteBehindState:
    """The `State` of one group in its region of the store. Not thread-safe.

    header_key      the key in META for the header, which is written with each chunk
    applied         index and term of the last entry in the store, from its header
    time_us         the replicated time of that entry
    chunk_operations, chunk_bytes   a chunk is sealed after the entry that exceeds one of them
    cache_bytes     the approximate size of the cache, in addition to the pending changes
    """

    def __init__(
        self,
        store: Store,
        group: int,
        generation: int,
        *,
        header_key: bytes,
        applied: tuple[int, int] = (0, 0),
        time_us: int = 0,
        chunk_operations: int = CHUNK_OPERATIONS,
        chunk_bytes: int = CHUNK_BYTES,
        cache_bytes: int = 8 * 1024 * 1024,
    ) -> None:
        self._store = store
        self._group = group
        self._header_key = header_key
        self._chunk_operations = chunk_operations
        self._chunk_bytes = chunk_bytes
        self._cache_bytes = cache_bytes
        self.switch_to(generation, applied, time_us)

    def switch_to(self, generation: int, applied: tuple[int, int], time_us: int) -> None:
        """Clear the memory, and use the state that the store has under `generation`.

        This is for an installed snapshot: call it when the store's header has the new generation.
        """
        self.generation = generation
        self._prefix = state_prefix(self._group, generation)
        # Index and term of the last applied entry, and of the last one in the store.
        self.applied = self.applied_in_store = applied
        # A state machine may write before the next entry, and that chunk's header needs the time.
        self.time_us = time_us
        self._open = _Chunk()
        self._current, self._history = self._open.tables
        self._open_bytes = 0
        self._sealed: deque[_Chunk] = deque()
        # The cache of CURRENT has two halves. When the younger is full, it replaces the older,
        # whose content is dropped. Sealed changes that are not written yet are always in one of
        # them.
        self._young: dict[bytes, bytes | None] = {}
        self._old: dict[bytes, bytes | None] = {}
        self._young_bytes = 0

    # --- for state machines -----------------------------------------------------------------------

    def get(self, table: Table, key: bytes) -> bytes | None:
        if table:
            return self._superseded(key)
        value = self._current.get(key, _ABSENT)
        return self._get_sealed_or_stored(key) if value is _ABSENT else value

    def get_all(self, table: Table, keys: Sequence[bytes]) -> list[bytes | None]:
        """See State. The cache keeps none of them, because a command reads them to replace them."""
        if table:
            return [self._superseded(key) for key in keys]
        from_open, from_young, from_old = self._current.get, self._young.get, self._old.get
        from_store, space, prefix = self._store.get, SPACES[table], self._prefix
        found: list[bytes | None] = []
        for key in keys:
            value = from_open(key, _ABSENT)
            if value is _ABSENT:
                value = from_young(key, _ABSENT)
                if value is _ABSENT:
                    value = from_old(key, _ABSENT)
                    if value is _ABSENT:
                        value = from_store(space, prefix + key)
            found.append(value)
        return found

    def _get_sealed_or_stored(self, key: bytes) -> bytes | None:
        """The value in CURRENT of a key that is not in the open chunk."""
        value = self._young.get(key, _ABSENT)
        if value is not _ABSENT:
            return value
        value = self._old.get(key, _ABSENT)
        if value is _ABSENT:
            value = self._store.get(SPACES[Table.CURRENT], self._prefix + key)
        self._cache_value(key, value)
        return value

    def _superseded(self, key: bytes) -> bytes | None:
        for values in self._unflushed(Table.HISTORY):
            value = values.get(key, _ABSENT)
            if value is not _ABSENT:
                return value
        return self._store.get(SPACES[Table.HISTORY], self._prefix + key)

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        if table:
            self._history[key] = value
        else:
            self._current[key] = value
        self._open_bytes += len(value)

    def put_all(self, table: Table, pairs: Mapping[bytes, bytes]) -> None:
        (self._history if table else self._current).update(pairs)
        self._open_bytes += sum(map(len, pairs.values()))

    def delete(self, table: Table, key: bytes) -> None:
        (self._history if table else self._current)[key] = None

    def retract(self, table: Table, key: bytes) -> None:
        changes = self._history if table else self._current
        if changes.get(key) is not None:
            self._open.retracted.append((table, key))
        changes[key] = None

    def clear(self, table: Table, keys: Sequence[bytes], end: bytes) -> None:
        """See State: in the store, one tombstone takes the place of many."""
        (self._history if table else self._current).update(dict.fromkeys(keys))
        if keys:
            self._open.cleared.append((table, keys, end))

    def scan(
        self, table: Table, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if start >= end:
            return iter(())
        prefix = self._prefix
        stored = self._store.scan(SPACES[table], prefix + start, prefix + end, reverse=reverse)
        touched = [
            keys
            for chunk in (*self._sealed, self._open)
            if (keys := chunk.keys_between(table, start, end, reverse))
        ]
        if not touched:
            return ((key[PREFIX_BYTES:], value) for key, value in stored)
        return self._merge(table, stored, heapq.merge(*touched, reverse=reverse), reverse)

    # --- for the engine ---------------------------------------------------------------------------

    @buggify("smallest-chunk")
    def end_entry(self, index: int, term: int, time_us: int = 0) -> None:
        """Mark the end of the changes of entry `index`, with its term and replicated time."""
        self.applied, self.time_us = (index, term), time_us
        # Retracted keys only take memory, because the store never gets them.
        operations = len(self._current) + len(self._history) - len(self._open.retracted) * 3 // 4
        if operations >= self._chunk_operations or self._open_bytes >= self._chunk_bytes:
            self._seal()

    def stored_bytes(self) -> int:
        """About what the state takes in the store, which is compressed and frees space late."""
        return self._store.size_bytes(SPACES)

    def pending_chunks(self) -> int:
        """The number of `flush_chunk` calls until the store has everything."""
        return len(self._sealed) + (self._sealed_to() != self.applied or len(self._open) > 0)

    @property
    def full_chunks(self) -> int:
        """The number of sealed chunks, which can be written without a loss of efficiency."""
        return len(self._sealed)

    def flush_chunk(self, make_header: MakeHeader) -> tuple[int, int] | None:
        """Write the oldest chunk and its header to the store in one batch, without a sync.

        make_header(index, term, time_us) returns the header for a state with this last entry.
        Returns index and term of that entry, or None if there was no chunk. Call it only between
        entries.
        """
        if not self._sealed:
            if not self.pending_chunks():
                return None
            self._seal()
        chunk = self._sealed[0]
        batch = Batch()
        prefix = self._prefix
        operations: list[Operation] = batch.operations
        batch.freed = self._deletion_hints(chunk)
        for cleared, keys, end in chunk.cleared:
            if len(keys) < WORTH_CLEARING:
                continue
            batch.delete_range(SPACES[cleared], prefix + keys[0], prefix + end)
            changes = chunk.tables[cleared]
            for key in keys:
                if changes.get(key, b"") is None:
                    del changes[key]  # the range includes it
        for table, space in enumerate(SPACES):
            operations += [
                (DELETE, space, prefix + key, b"")
                if value is None
                else (PUT, space, prefix + key, value)
                for key, value in chunk.tables[table].items()
            ]
        batch.put(Space.META, self._header_key, make_header(chunk.index, chunk.term, chunk.time_us))
        self._store.write(batch)
        self._sealed.popleft()
        self.applied_in_store = (chunk.index, chunk.term)
        return self.applied_in_store

    def view(self, *, fatal: bool = True) -> StateView:
        """A consistent view of the applied state, which must be in the store completely."""
        assert not self.pending_chunks(), "write out what is pending before opening a view"
        return StateView(self._store.view(fatal=fatal), self._group, self.generation)

    # --- internals --------------------------------------------------------------------------------

    def _deletion_hints(self, chunk: _Chunk) -> tuple[DeletionHint, ...]:
        """What a chunk is about to delete from the store.

        Ranges are apart from single keys, which may lie anywhere in their table.
        """
        freed: list[DeletionHint] = []
        for table, space in enumerate(SPACES):
            ranges = [key for each, keys, _ in chunk.cleared if each == table for key in keys]
            in_ranges = set(ranges)
            deleted = [key for key, value in chunk.tables[table].items() if value is None]
            for keys in filter(None, (ranges, [key for key in deleted if key not in in_ranges])):
                start, end = self._prefix + min(keys), self._prefix + max(keys)
                freed.append(DeletionHint(space, start, end, self._stored_bytes(space, keys)))
        return tuple(freed)

    def _stored_bytes(self, space: Space, keys: Sequence[bytes]) -> int:
        """About the size of these keys and their values in the store."""
        sampled = size_bytes = 0
        while sampled < min(len(keys), _SAMPLE_KEYS) and size_bytes < _SAMPLE_BYTES:
            sampled += 1
            key = self._prefix + keys[int(sampled * _GOLDEN % 1 * len(keys))]
            value = self._store.get(space, key)
            size_bytes += 0 if value is None else len(key) + len(value)
        return size_bytes * len(keys) // sampled

    def _sealed_to(self) -> tuple[int, int]:
        if not self._sealed:
            return self.applied_in_store
        return self._sealed[-1].index, self._sealed[-1].term

    def _seal(self) -> None:
        chunk = self._open
        chunk.drop_retracted()
        (chunk.index, chunk.term), chunk.time_us = self.applied, self.time_us
        self._sealed.append(chunk)
        self._open = _Chunk()
        self._current, self._history = self._open.tables
        self._open_bytes = 0
        recent = chunk.tables[Table.CURRENT]
        self._young.update(recent)
        self._young_bytes += sum(map(len, filter(None, recent.values())))
        self._young_bytes += sum(map(len, recent)) + _RECORD_OVERHEAD_BYTES * len(recent)
        if self._young_bytes > self._cache_bytes // 2:
            self._drop_older_half()

    def _cache_value(self, key: bytes, value: bytes | None) -> None:
        self._young[key] = value
        self._young_bytes += len(key) + _RECORD_OVERHEAD_BYTES
        if value is not None:
            self._young_bytes += len(value)
        if self._young_bytes > self._cache_bytes // 2:
            self._drop_older_half()

    def _drop_older_half(self) -> None:
        self._old, self._young = self._young, {}
        self._young_bytes = 0
        # The dropped half may have contained sealed changes, so insert them again. Use all chunks
        # in order, so that the last value of a key wins, even if it was in the other half.
        for chunk in self._sealed:
            self._young.update(chunk.tables[Table.CURRENT])

    def _unflushed(self, table: Table) -> list[dict[bytes, bytes | None]]:
        """The changes that are not written, the latest first."""
        chunks = (self._open, *reversed(self._sealed))
        return [chunk.tables[table] for chunk in chunks]

    def _merge(
        self,
        table: Table,
        stored: Iterator[tuple[bytes, bytes]],
        touched: Iterator[bytes],
        reverse: bool,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Stored and changed keys in order; a change in memory replaces the stored value."""
        waiting = self._unflushed(table)
        pair = next(stored, None)
        previous = None
        for key in touched:
            if key == previous:
                continue  # several chunks changed this key
            previous = key
            while pair is not None:
                stored_key = pair[0][PREFIX_BYTES:]
                if stored_key == key:
                    pair = next(stored, None)
                    break
                if (stored_key > key) is not reverse:
                    break
                yield stored_key, pair[1]
                pair = next(stored, None)
            for values in waiting:
                value = values.get(key, _ABSENT)
                if value is not _ABSENT:
                    break
            if value is not None:
                yield key, value
        while pair is not None:
            yield pair[0][PREFIX_BYTES:], pair[1]
            pair = next(stored, None)
