"""A store whose disk can be made slow, hung or faulty, for tests of whole clusters.

Only `sync` changes, which runs on a thread that waits for the disk anyway. The store then behaves
as with a real fault: a sync is late, or it raises, after which the store takes no more writes.
"""

import threading

from raycons.errors import BadArgument, StoreError
from raycons.runtime.store.contract import FileSyncable, Store
from raycons.util import thread_locks


class FaultyStore:
    """Implements `Store` with another store; healthy until a fault is injected."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._open: FileSyncable | None = store if isinstance(store, FileSyncable) else None
        # The delay, and the event that ends it for a waiting sync. Both are replaced together,
        # because `sync` runs on another thread.
        self._slow = (0.0, thread_locks.Event())
        self._broken = False
        self.get = store.get
        self.scan = store.scan
        self.write = store.write
        self.sync_deferred = store.sync_deferred
        self.view = store.view
        self.size_bytes = store.size_bytes
        self.close = store.close

    def slow_down(self, delay_s: float) -> None:
        """Delay each sync by this time; 0 heals at once, including a sync in progress."""
        if not 0 <= delay_s <= threading.TIMEOUT_MAX:
            raise BadArgument(f"delay_s={delay_s!r}: expected seconds of 0 or more")
        _, waiting = self._slow
        self._slow = (delay_s, thread_locks.Event())
        waiting.set()

    def fail_syncs(self) -> None:
        """Let the next sync, and all later ones, fail; this cannot be undone."""
        self._broken = True
        self.slow_down(0.0)

    def begin_sync(self) -> list[int] | None:
        """See `FileSyncable`; None while a fault is injected, because faults apply to `sync`."""
        delay_s, _ = self._slow
        if delay_s or self._broken or self._open is None:
            return None
        return self._open.begin_sync()

    def end_sync(self, error: OSError | None = None) -> None:
        assert self._open is not None
        self._open.end_sync(error)

    def sync(self) -> None:
        """See `Store`; late, or with an error, if a fault was injected."""
        delay_s, healed = self._slow
        if delay_s:
            healed.wait(delay_s)
        if self._broken:
            raise StoreError("the disk failed because of an injected fault")
        self._store.sync()
