"""A store on disk: RocksDB tables behind a write-ahead log of our own.

There is one column family for each space and one log for all of them (`store/wal.py`), so a batch
over several spaces is atomic, and one sync serves every group of a member.

Rules of this file:

- RocksDB's own log is off. Ours needs half the time for a sync, and refuses a damaged log, while
  RocksDB by default silently drops everything after the damage.
- RocksDB flushes all families at once (`atomic_flush`), and every batch writes its number into a
  separate family. The tables on disk therefore always hold a prefix of the batches and say which
  one, and opening replays the rest of the log. This prefix may extend beyond the log on disk,
  because a flush waits for no sync. The effect is as if those batches had been synced.
- Batches of log entries are written to the tables in groups, because writing each batch separately
  would take as long as the rest of a write. Log entries are rarely read before a restart. Any other
  batch, or a read of the log entries, writes the waiting group first.
- On the event loop, never call a rocksdict method that waits for the disk: it holds Python's global
  lock.
- Check the status of an iterator when it ends: it ends at a damaged block as it does after the last
  key.
- A consistent view is an iterator opened at that moment, because iterators of rocksdict's
  `Snapshot` also return later writes.
- Memory use hardly grows with the data. The kernel frees a dead process's memory before it closes
  its sockets, so every megabyte delays the detection of this member's death.
"""

import os
import secrets
import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from struct import Struct
from weakref import WeakSet

from rocksdict import Rdict, RdictIter, ReadOptions, WriteBatch, WriteOptions

from raycons.config import MIB
from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.store import wal
from raycons.runtime.store.contract import DELETE, PUT, Batch, Operation, Space
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.garbage import GarbageTracker, LargeDeletions
from raycons.runtime.store.host import exists
from raycons.runtime.store.permissions import DIRECTORY
from raycons.runtime.store.tuning import (
    FAMILIES,
    READAHEAD_BYTES,
    WRITE_BUFFER_BYTES,
    all_options,
    buffer_bytes,
    compaction_bytes,
    open_files,
)
from raycons.util import thread_locks

REPLAYED_PER_BATCH = 1000  # operations
MAX_WAITING = 64  # limits for the batches that go to the tables together
MAX_WAITING_BYTES = MIB // 4

# The position in the log (a `wal.WalPosition`) up to which the tables hold everything.
POSITION_KEY = b"position"
POSITION = Struct(">QQQ")
LOG_DIRECTORY = "wal"
_LOG = Space.LOG  # looking up an enum's member is slow, and every write needs this one


class RocksStore:
    """A `Store` in the directory `path`.

    `create_if_missing=False` refuses a directory without a store: a replica that lost its store
    must not continue with an empty one.

    Raises StoreCorrupt, StoreLocked, StoreFull, StoreReadOnly or StoreError. Once a method has
    raised one of them, every later call raises it again, because the content of the disk is
    unknown.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        create_if_missing: bool = True,
        max_buffer_bytes: int = WRITE_BUFFER_BYTES,
    ) -> None:
        self.path = Path(path)
        self._failure: StoreError | None = None
        self._views: WeakSet[RocksView] = WeakSet()
        # In the log, but not yet in the tables: batches of log entries, and where each ends.
        self._waiting: list[tuple[list[Operation], wal.WalPosition]] = []
        self._waiting_bytes = 0
        self._reclaiming = thread_locks.Lock()
        self._compaction_errors = 0
        self._has_unlogged = False  # whether the tables have batches that this log lacks
        try:
            if create_if_missing:
                self.path.mkdir(DIRECTORY, parents=True, exist_ok=True)
            elif not exists(self.path / "CURRENT"):
                raise StoreCorrupt(
                    f"the store in {self.path} is gone (no file CURRENT); "
                    "this replica must be replaced by a new one"
                )
            self._open_tables(max_buffer_bytes, create=create_if_missing)
            try:
                self._log = self._recover()
            except BaseException:
                self._close_tables()
                raise
        except StoreError:
            raise
        except Exception as error:
            raise store_error(error, self.path) from error

    def _open_tables(self, max_buffer_bytes: int, *, create: bool) -> None:
        size = min(max_buffer_bytes, buffer_bytes(shutil.disk_usage(self.path).total))
        options = all_options(create=create, buffer_bytes=size)
        tables = sum(name.endswith(".sst") for name in os.listdir(self.path))
        options[FAMILIES[Space.META]].set_max_open_files(open_files(tables))
        names = list(options)
        self._db = Rdict(
            str(self.path), options=options.pop(FAMILIES[Space.META]), column_families=options
        )
        self._families = [self._db.get_column_family(name) for name in names]
        self._garbage = [
            GarbageTracker(self._families[space], compaction_bytes(size)) for space in Space
        ]
        self._deletions = [LargeDeletions(self._families[space]) for space in Space]
        self._handles = [self._db.get_column_family_handle(name) for name in names]
        self._unlogged = WriteOptions()
        self._unlogged.disable_wal = True  # type: ignore[method-assign,assignment]  # no method

    def get(self, space: Space, key: bytes) -> bytes | None:
        if self._failure is not None:
            raise self._repeat_error()
        try:
            if space is _LOG:
                self._apply_pending()
            value: bytes | None = self._families[space].get(key)
        except Exception as error:
            raise self._fail(error) from error
        return value

    def scan(
        self, space: Space, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """The pairs from `start` up to, not including, `end`, as they are now."""
        if self._failure is not None:
            raise self._repeat_error()
        if start >= end:
            return iter(())
        bounds = ReadOptions()
        bounds.set_iterate_upper_bound(end)  # otherwise RocksDB scans all deleted keys after `end`
        try:
            if space is _LOG:
                self._apply_pending()
            cursor = self._families[space].iter(bounds)
            if reverse:
                cursor.seek_to_last()
            else:
                cursor.seek(start)
        except Exception as error:
            raise self._fail(error) from error
        # The iterator refers to `bounds` without keeping it alive (rocksdict 0.3.29): once it is
        # freed, the iterator reads freed memory and continues beyond the end. So the scan keeps
        # both.
        return self._backward(cursor, bounds, start) if reverse else self._forward(cursor, bounds)

    def write(self, batch: Batch) -> None:
        """Pass `batch` to the kernel, atomically and in order; it is on disk only after `sync`."""
        if self._failure is not None:
            raise self._repeat_error()
        try:
            operations = batch.operations
            for space, start, end, size_bytes in batch.freed:
                self._deletions[space].add(start, end, size_bytes)
            self._waiting_bytes += self._log.append(operations)
            self._waiting.append((operations, self._log.position))
            if len(self._waiting) >= MAX_WAITING or self._waiting_bytes >= MAX_WAITING_BYTES:
                self._apply_pending()
                return
            for _, space, _, _ in operations:  # not `any`: a generator is slow for a single element
                if space is not _LOG:
                    self._apply_pending()
                    return
        except Exception as error:
            raise self._fail(error) from error

    def write_unlogged(self, batch: Batch) -> None:
        """As `write`, with half the traffic to the disk; `batch` is on disk only after `flush`.

        For filling a store that is of no use until it is full. This may wait for the disk.
        """
        with self._guarded():
            self._apply_pending()
            self._apply_batches([(batch.operations, self._log.position)])
            self._has_unlogged = True

    def flush(self) -> None:
        """Block until the tables on disk hold all batches."""
        with self._guarded():
            self._apply_pending()
            for family in self._families:  # the position comes last
                self._flush(family)
            if self._has_unlogged:
                # If the tables lost these batches, a replay of this log would hide the loss.
                self._log.close()
                self._log, self._has_unlogged = self._begin_log(self._log.position), False

    def sync(self) -> None:
        """Block until all batches written before this call are on disk, while others write."""
        if self._failure is not None:
            raise self._repeat_error()
        try:
            self._log.sync()
        except Exception as error:
            raise self._fail(error) from error

    def begin_sync(self) -> list[int] | None:
        if self._failure is not None:
            raise self._repeat_error()
        return self._log.begin_sync()

    def end_sync(self, error: OSError | None = None) -> None:
        if self._failure is not None:
            raise self._repeat_error()
        if error is not None:
            raise self._fail(error) from error
        self._log.end_sync()

    def sync_deferred(self) -> None:
        """Mark the synced end of the log as complete."""
        if self._failure is None:
            with self._guarded():
                self._log.sync_deferred()

    @property
    def position(self) -> wal.WalPosition:
        """The position after the newest batch, for `integrity.check_files`."""
        return self._log.position

    def view(self, *, fatal: bool = True) -> RocksView:
        with self._guarded():
            self._apply_pending()
        view = RocksView(self, fatal=fatal)
        self._views.add(view)
        return view

    def size_bytes(self, spaces: Iterable[Space] = Space) -> int:
        """The size of the tables on disk and the buffers in memory, without the log."""
        return sum(
            (family.property_int_value("rocksdb.total-sst-files-size") or 0)
            + (family.property_int_value("rocksdb.cur-size-all-mem-tables") or 0)
            for family in (self._families[space] for space in spaces)
        )

    def has_garbage(self) -> bool:
        """Whether `reclaim` would free much space; blocks while it does."""
        with self._reclaiming:
            return self._failure is None and any(map(self._is_worth_freeing, self._garbage))

    def _is_worth_freeing(self, garbage: GarbageTracker) -> bool:
        return garbage.is_worth_freeing(shutil.disk_usage(self.path).free)

    def reclaim(self) -> None:
        """Free the space of deleted data, except in the log. Blocks, so call it on a thread."""
        with self._reclaiming:
            for garbage in self._garbage:
                if self._failure is None and self._is_worth_freeing(garbage):
                    _ignore_errors(partial(garbage.free, self._background_errors))

    def has_large_deletions(self) -> bool:
        """Whether `free_large_deletions` has work; blocks while tables are rewritten."""
        with self._reclaiming:
            return self._failure is None and any(each.are_due() for each in self._deletions)

    def free_large_deletions(self) -> None:
        """As `reclaim`, but only as far as it is worthwhile on a disk with room."""
        with self._reclaiming:
            for deletions in self._deletions:
                if self._failure is None:
                    _ignore_errors(deletions.free)

    def trim_log(self) -> None:
        """Free the space that large batches took in the log. Call it on the thread that writes."""
        if self._failure is None:
            with self._guarded():
                self._log.trim()

    def missing_file(self) -> Path | None:
        """A file that the next opening needs, but that is gone. Blocks; raises OSError."""
        if self._failure is not None:
            return None
        return self._log.missing_file() or self._missing_table_file()

    def _missing_table_file(self) -> Path | None:
        """A process can use a deleted file while it is open, so reads and writes show nothing."""
        try:
            missing = self._live_files().difference(os.listdir(self.path))
            if missing:  # RocksDB itself may have replaced them since they were listed
                missing &= self._live_files()
        except FileNotFoundError, NotADirectoryError:
            return self.path / "CURRENT"
        return self.path / min(missing) if missing else None

    def _live_files(self) -> set[str]:
        manifest = os.fsdecode((self.path / "CURRENT").read_bytes()).strip()
        return {manifest, *(table["name"].lstrip("/") for table in self._db.live_files())} - {""}

    def close(self) -> None:
        """Flush the buffers and release the directory; end all scans before."""
        if self._failure is None:
            _ignore_errors(self._apply_pending)
            self._failure = StoreError(f"the store in {self.path} was closed; open it again")
        for view in list(self._views):
            view.close()
        self._close_tables()
        self._log.close()

    def _close_tables(self) -> None:
        # This flushes all families at once; closing them would flush one after the other.
        _ignore_errors(partial(self._db.cancel_all_background, True))
        with self._reclaiming:  # wait until that has ended
            self._handles.clear()
            while self._families:
                _ignore_errors(self._families.pop().close)
            _ignore_errors(self._db.close)

    def _recover(self) -> wal.WriteAheadLog:
        """Bring the tables up to the end of the log on disk, and start a new log."""
        raw = self._families[-1].get(POSITION_KEY)
        position = (
            wal.WalPosition(0, 0, 0) if raw is None else wal.WalPosition(*POSITION.unpack(raw))
        )
        batch: list[Operation] = []
        for record in wal.read(self.path / LOG_DIRECTORY, position):
            batch += record.operations()
            position = position._replace(sequence=record.sequence)
            if len(batch) >= REPLAYED_PER_BATCH or len(record.payload) > MIB:
                self._apply_batches([(batch, position)])
                batch = []
        if batch:
            self._apply_batches([(batch, position)])
        # Flush one after the other: after a crash in between, the log still has what is missing.
        # The position comes last.
        for family in self._families:
            self._flush(family)
        return self._begin_log(position)

    def _begin_log(self, position: wal.WalPosition) -> wal.WriteAheadLog:
        """Start a new log; the tables on disk must hold everything up to `position`."""
        position = position._replace(salt=secrets.randbits(64) or 1)
        self._apply_batches([([], position)])
        self._flush(self._families[-1])  # this invalidates the records of earlier openings
        return wal.WriteAheadLog(self.path / LOG_DIRECTORY, position, self._buffered)

    def _apply_pending(self) -> None:
        if self._waiting:
            waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
            self._apply_batches(waiting)

    def _apply_batches(self, batches: Iterable[tuple[list[Operation], wal.WalPosition]]) -> None:
        """Apply batches to the tables, in memory for now, up to the last batch's position."""
        native = WriteBatch(raw_mode=True)
        put, handles = native.put, self._handles
        for operations, position in batches:
            for action, space, key, value in operations:
                if action == PUT:
                    put(key, value, handles[space])
                elif action == DELETE:
                    native.delete(key, handles[space])
                    self._garbage[space].add(key)
                elif key < value:
                    native.delete_range(key, value, handles[space])
                    self._garbage[space].add_range(key, value)
            # once for each batch: see `_buffered`
            put(POSITION_KEY, POSITION.pack(*position), handles[-1])
        if self._tables_fail():
            # The log is safe, but tables cannot be written. Soon RocksDB would block writers, and
            # with them the event loop, until it recovers. End now, while the error can still be
            # reported.
            raise OSError(_space_left(self.path))
        self._db.write(native, self._unlogged)

    def _tables_fail(self) -> bool:
        """Whether RocksDB could not write a full buffer to disk.

        A compaction that ran out of space does no harm: RocksDB repeats it when there is space.
        """
        errors = self._background_errors()
        if errors == self._compaction_errors:
            return False
        if self._families[-1].property_int_value("rocksdb.num-immutable-mem-table"):
            return True
        self._compaction_errors = errors  # no buffer waits to be written
        return False

    def _background_errors(self) -> int:
        # RocksDB counts the errors of all families under the default one.
        return self._families[Space.META].property_int_value("rocksdb.background-errors") or 0

    def _flush(self, family: Rdict) -> None:
        family.flush()

    def _buffered(self) -> int:
        """The number of the newest batches that are in no table on disk yet.

        Each has left one entry in the position's family, and RocksDB counts those in its buffers.
        """
        positions = self._families[-1]
        return len(self._waiting) + sum(
            positions.property_int_value(f"rocksdb.num-entries-{buffers}") or 0
            for buffers in ("active-mem-table", "imm-mem-tables")
        )

    def _forward(self, cursor: RdictIter, _kept: ReadOptions) -> Iterator[tuple[bytes, bytes]]:
        key, value, advance = cursor.key, cursor.value, cursor.next
        try:
            while (found := key()) is not None:
                yield found, value()
                advance()
            cursor.status()
        except Exception as error:
            raise self._fail(error) from error

    def _backward(
        self, cursor: RdictIter, _kept: ReadOptions, start: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        # Compare here, because rocksdict's lower bound does not stop an iterator (measured with
        # 0.3.29).
        try:
            while cursor.valid() and (key := cursor.key()) >= start:
                yield key, cursor.value()
                cursor.prev()
            cursor.status()
        except Exception as error:
            raise self._fail(error) from error

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        """Repeat an earlier failure, or record a new one. Frequent calls do this inline."""
        if self._failure is not None:
            raise self._repeat_error()
        try:
            yield
        except Exception as error:
            raise self._fail(error) from error

    def _fail(self, error: Exception) -> StoreError:
        # Two threads may fail at the same time; later calls raise the first failure.
        failure = store_error(error, self.path)
        if self._failure is None:
            self._failure = failure
        return failure

    def _repeat_error(self) -> StoreError:
        failure = self._failure
        assert failure is not None
        return type(failure)(*failure.args)


class RocksView:
    """One iterator for each space, opened together on the loop's thread, positioned when needed."""

    def __init__(self, store: RocksStore, *, fatal: bool = True) -> None:
        self._store: RocksStore | None = store
        self._fatal = fatal
        once = ReadOptions()  # a view is read once from start to end, and must not empty the cache
        once.fill_cache(False)  # type: ignore[call-arg]  # the stub lacks the argument
        once.set_readahead_size(READAHEAD_BYTES)
        self._cursors: list[RdictIter] = [store._families[space].iter(once) for space in Space]
        self._readers: list[object] = [None for _ in Space]

    def scan(self, space: Space, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The pairs from `start` up to, not including, `end`, in key order.

        Scans of one space share an iterator and may alternate; each restores its position.
        """
        store, readers, me = self._store, self._readers, object()
        if store is None:
            raise _closed_view_error()
        cursor = self._cursors[space]
        key, value, advance = cursor.key, cursor.value, cursor.next
        try:
            cursor.seek(start)
            readers[space] = me
            while (found := key()) is not None and found < end:
                yield found, value()
                if readers[space] is me:
                    advance()
                elif self._store is None:
                    raise _closed_view_error()
                else:
                    cursor.seek(found + b"\0")
                    readers[space] = me
            if found is None:
                cursor.status()
        except StoreError:
            raise
        except Exception as error:
            failure = store._fail(error) if self._fatal else store_error(error, store.path)
            raise failure from error

    def close(self) -> None:
        """Release the files and buffers that the view keeps."""
        self._store = None
        self._cursors.clear()
        self._readers[:] = [None for _ in Space]  # so that scans in progress notice


def _closed_view_error() -> StoreError:
    return StoreError("this view was closed; open a new one")


def _space_left(path: Path) -> str:
    free_bytes = shutil.disk_usage(path).free
    if free_bytes < 2 * WRITE_BUFFER_BYTES:
        return f"No space left on device for a table: {free_bytes} bytes free"
    return "a table could not be written in the background; see RocksDB's LOG file for the cause"


def _ignore_errors(act: Callable[[], None]) -> None:
    # Closing also flushes, and that fails again after a failure that was already reported.
    with suppress(Exception):
        act()
