"""The interface of a store: an ordered map of bytes to bytes, written in atomic batches.

Rules of this interface:

- `write` is atomic and ordered: after a crash the store holds a prefix of the batches written.
- A batch is not modified after it was passed to `write`.
- `write` does not wait for the disk. `sync` does, and covers every batch written before the call.
  `write` runs on one thread (the member's event loop) and `sync` on another, concurrently.
  Alternatively the caller lets the kernel sync the files (`FileSyncable`), and no thread waits.
- A failed `sync` is never retried: the content of the disk is then unknown, and the process must
  end.
- A `StoreView` never sees a batch that was written after it was opened.
"""

import enum
from collections.abc import Iterable, Iterator
from typing import NamedTuple, Protocol, runtime_checkable


class Space(enum.IntEnum):
    """The four regions of a store. Their keys are separate; a batch may write to several."""

    META = 0  # identity, hard state, log base, applied index: small and rarely written
    LOG = 1  # entries: written once, rarely read, deleted in ranges
    CURRENT = 2  # the present state of the state machines
    HISTORY = 3  # overwritten state that may still be read


PUT, DELETE, DELETE_RANGE = 0, 1, 2
Operation = tuple[int, Space, bytes, bytes]  # what to do, where, key or start, value or end


class DeletionHint(NamedTuple):
    """About how much a batch deletes from `start` to `end`: a hint for when to rewrite tables."""

    space: Space
    start: bytes
    end: bytes
    size_bytes: int


class Batch:
    """Writes that become visible and durable together, applied in the order they were added."""

    __slots__ = ("freed", "operations")

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.freed: tuple[DeletionHint, ...] = ()

    def put(self, space: Space, key: bytes, value: bytes) -> None:
        self.operations.append((PUT, space, key, value))

    def delete(self, space: Space, key: bytes) -> None:
        """Remove `key`, if it exists."""
        self.operations.append((DELETE, space, key, b""))

    def delete_range(self, space: Space, start: bytes, end: bytes) -> None:
        """Remove every key from `start` up to, not including, `end`."""
        self.operations.append((DELETE_RANGE, space, start, end))

    def __len__(self) -> int:
        return len(self.operations)


class StoreView(Protocol):
    """The store as it was when the view was opened. Close it, because it keeps old files."""

    def scan(self, space: Space, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The pairs from `start` to before `end`, in key order."""

    def close(self) -> None:
        """Release the view; it cannot be used afterwards."""


class Store(Protocol):
    """An ordered map of bytes; see the rules at the head of this file."""

    def get(self, space: Space, key: bytes) -> bytes | None:
        """The value of `key`, or None."""

    def scan(
        self, space: Space, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """The pairs from `start` up to, not including, `end`; from the last one if `reverse`."""

    def write(self, batch: Batch) -> None:
        """Apply `batch` at once, atomically, after all earlier ones; on disk only after `sync`."""

    def sync(self) -> None:
        """Block until all batches written before this call are on disk.

        Raises StoreFull, StoreReadOnly, StoreCorrupt or StoreError; after any of them the store
        accepts no more writes.
        """

    def sync_deferred(self) -> None:
        """Write and sync what can wait until the disk is idle; raises as `sync` does."""

    def view(self, *, fatal: bool = True) -> StoreView:
        """A consistent view of the present content.

        Unless `fatal`, an error in a scan of the view leaves the store usable.
        """

    def size_bytes(self, spaces: Iterable[Space] = Space) -> int:
        """The approximate size of these spaces on disk."""

    def close(self) -> None:
        """Release files and locks. Writes that were not synced may be lost."""


@runtime_checkable
class FileSyncable(Protocol):
    """Offered by a store whose sync only consists of syncing files."""

    def begin_sync(self) -> list[int] | None:
        """Start a sync: return the descriptors of the files whose data must reach the disk.

        The caller syncs them and then calls `end_sync`; no other sync may start before. None: call
        `sync`, because more is needed this time.
        """

    def end_sync(self, error: OSError | None = None) -> None:
        """Complete the sync, which failed if there is an `error`. Raises as `sync` does."""


def prefix_end(prefix: bytes) -> bytes:
    r"""The first key that sorts after every key that begins with `prefix`.

    >>> prefix_end(b"jobs/")
    b'jobs0'
    >>> prefix_end(b"a\xff")
    b'b'

    Raises ValueError for a prefix of only 0xff bytes, after which nothing sorts.
    """
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        raise ValueError(f"no key sorts after all keys that begin with {prefix!r}")
    return stripped[:-1] + bytes([stripped[-1] + 1])
