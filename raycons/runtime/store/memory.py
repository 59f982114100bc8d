"""A store in memory: for tests, for the simulator's disk, and for clusters with `storage="memory"`.

Each space is a dict with a sorted list of its keys. Opening a view copies nothing: while it is
open, each write first copies the values that it replaces into the view. Opening a view therefore
costs the same for ten keys and ten million, and a store without views has no overhead.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from sortedcontainers import SortedDict, SortedList

from raycons.errors import StoreError
from raycons.runtime.store.contract import DELETE, DELETE_RANGE, PUT, Batch, Space

FIRST_SLICE, NEXT_SLICES = 16, 256  # keys that a scan reads at once; many scans need only a few


class MemoryStore:
    """A `Store` whose content ends with the process; `sync` does nothing."""

    def __init__(self) -> None:
        self._values: tuple[dict[bytes, bytes], ...] = tuple({} for _ in Space)
        self._keys: tuple[SortedList[bytes], ...] = tuple(SortedList() for _ in Space)
        self._views: list[MemoryView] = []
        self._closed = False

    def get(self, space: Space, key: bytes) -> bytes | None:
        return self._values[space].get(key)

    def scan(
        self, space: Space, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        values, keys, wanted = self._values[space], self._keys[space], FIRST_SLICE
        while start < end:
            found = list(islice(keys.irange(start, end, (True, False), reverse), wanted))
            pairs = [(key, values[key]) for key in found]
            yield from pairs
            if len(found) < wanted:
                return
            if reverse:
                end = found[-1]
            else:
                start = found[-1] + b"\0"
            wanted = NEXT_SLICES

    def write(self, batch: Batch) -> None:
        """Apply `batch` at once, after all earlier ones. Raises StoreError after `close`."""
        if self._closed:
            raise StoreError("this store in memory was closed; open a new one")
        if self._views:
            self._preserve_for_views(batch)
        for action, space, key, value in batch.operations:
            values = self._values[space]
            if action == PUT:
                if key not in values:
                    self._keys[space].add(key)
                values[key] = value
            elif action == DELETE:
                if values.pop(key, None) is not None:
                    self._keys[space].remove(key)
            else:
                self._delete_range(space, key, value)

    def sync(self) -> None:
        """Do nothing, because there is no disk."""

    def sync_deferred(self) -> None:
        """Do nothing, because there is no log."""

    def view(self, *, fatal: bool = True) -> MemoryView:
        view = MemoryView(self)
        self._views.append(view)
        return view

    def copy(self) -> MemoryStore:
        """An independent store with the same content, without the views."""
        other = MemoryStore()
        other._values = tuple(values.copy() for values in self._values)
        other._keys = tuple(keys.copy() for keys in self._keys)
        return other

    def size_bytes(self, spaces: Iterable[Space] = Space) -> int:
        """The bytes of all keys and values. This counts them all, so call it rarely."""
        chosen = (self._values[space] for space in spaces)
        return sum(sum(map(len, values)) + sum(map(len, values.values())) for values in chosen)

    def close(self) -> None:
        """Accept no more writes."""
        self._closed = True

    def _delete_range(self, space: Space, start: bytes, end: bytes) -> None:
        keys, values = self._keys[space], self._values[space]
        first, last = keys.bisect_left(start), keys.bisect_left(end)
        if first >= last:
            return
        for key in keys[first:last]:
            del values[key]
        del keys[first:last]

    def _preserve_for_views(self, batch: Batch) -> None:
        for action, space, key, value in batch.operations:
            keys, values = self._keys[space], self._values[space]
            touched = keys.irange(key, value, (True, False)) if action == DELETE_RANGE else (key,)
            for changed in touched:
                for view in self._views:  # only the first change matters
                    view._replaced[space].setdefault(changed, values.get(changed))


class MemoryView:
    """The store as it was: the present content, corrected by the values replaced since."""

    def __init__(self, store: MemoryStore) -> None:
        self._store: MemoryStore | None = store
        # The values that later writes replaced; None: the key was absent.
        self._replaced: tuple[SortedDict[bytes, bytes | None], ...] = tuple(
            SortedDict() for _ in Space
        )

    def scan(self, space: Space, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        while start < end:
            if self._store is None:
                raise StoreError("this view was closed; open a new one")
            keys, values = self._store._keys[space], self._store._values[space]
            replaced = self._replaced[space]
            present = list(islice(keys.irange(start, end, (True, False)), NEXT_SLICES))
            # Up to the last present key that was read, `present` and `replaced` together are
            # complete.
            until = present[-1] + b"\0" if len(present) == NEXT_SLICES else end
            was = list(replaced.irange(start, until, (True, False)))
            merged = sorted({*present, *was}) if was else present
            pairs: list[tuple[bytes, bytes]] = []
            for key in merged:
                value = replaced[key] if key in replaced else values[key]
                if value is not None:
                    pairs.append((key, value))
            yield from pairs
            start = until

    def close(self) -> None:
        if self._store is not None:
            self._store._views.remove(self)
            self._store = None
