"""A simulated disk with delays and faults. A crash may lose data that was not synced.

Written data is visible at once, as in RocksDB: it is in the operating system's memory. A crash of
the host leaves a prefix of the batches: at least those that a finished sync covered, at most all.
The store's contract promises exactly that. Sometimes the shipped write-ahead log decides which
prefix, by reading back a log with a torn end (`read_back`).

The disk also fails: a write or sync ends with an I/O error (`fail_after`), the disk is full
(`full`), a record is damaged (`corrupt_record`), or a crash loses what a finished sync covered
(`lose_synced_batches`). Every record has a checksum, so reading a damaged one raises StoreCorrupt.
If a write fails, the earlier writes of the same turn stay.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random

import msgspec

from raycons.errors import StoreCorrupt, StoreError, StoreFull
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.store import wal
from raycons.runtime.store.contract import (
    DELETE,
    DELETE_RANGE,
    PUT,
    Batch,
    Operation,
    Space,
    Store,
    StoreView,
)
from raycons.runtime.store.memory import MemoryStore

MAX_LOST_BATCHES = 40  # how many batches a disk may lose though it reported them as durable
LONG_SYNC_S = 0.5

Undo = Batch
Pairs = Iterator[tuple[bytes, bytes]]
Verifier = Callable[[Space, Pairs], Pairs]

SECTOR_BYTES = 512
SALT = 0x5A17
NAME = "the simulated log"

_encode = msgspec.msgpack.Encoder().encode


class Disk:
    """A `Store` on virtual time. A running member syncs with `request_sync`, never with `sync`.

    `batches_written` and `batches_durable` count the batches since the disk was made: the first
    `batches_durable` of them survive any crash.
    """

    def __init__(self, world: World, random: Random, sync_s: float) -> None:
        self._world = world
        self._random = random
        self._sync_s = sync_s
        self._content = MemoryStore()
        self._undo: list[Undo] = []  # how to take back each batch that is not durable
        self._unsynced: list[WrittenBatch] = []  # the batches themselves
        self._reported: deque[Undo] = deque(maxlen=0)  # to take back durable ones, see `drop_syncs`
        self._sync_starts: deque[int] = deque(maxlen=0)  # `batches_durable` before each sync
        self._waiting: tuple[int, Callable[[int], None]] | None = None
        self._syncing = 0  # the running sync's number; 0: none. A crash cancels it
        self._syncs = 0
        self.batches_written = 0
        self.batches_durable = 0
        self.batches_torn = 0  # how many were lost because they, or an earlier one, were torn
        self.slowness = 1.0  # how many times longer than usual a sync takes
        self.stalled = False  # while True, no sync finishes
        self.full = False  # while True, no write or sync succeeds
        self.lateness_s: Callable[[], float] = lambda: 0.0  # added to each sync
        self.failed: Callable[[StoreError], None] = lambda _: None  # called when a sync fails
        self.written: Callable[[Batch], None] = lambda _: None  # called with each batch
        self._writes_left = -1  # how many succeed before an I/O error; -1: all
        self._sync_fails = False
        self._rotten: set[tuple[Space, bytes]] = set()  # membership only, never iterated

    # --- the store's contract ---------------------------------------------------------------------

    def get(self, space: Space, key: bytes) -> bytes | None:
        if self._rotten:
            self._verify(space, key)
        return self._content.get(space, key)

    def scan(
        self, space: Space, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        pairs = self._content.scan(space, start, end, reverse=reverse)
        return self._verify_each(space, pairs) if self._rotten else pairs

    def write(self, batch: Batch) -> None:
        if self.full:
            raise StoreFull("no space left on the simulated disk")
        if self._writes_left >= 0:
            self._writes_left -= 1
            if self._writes_left < 0:
                self._writes_left = 0
                raise StoreError("input/output error in a write to the simulated disk")
        if self._rotten:
            self._overwrite(batch)
        self._undo.append(self._undo_batch(batch))
        self._unsynced.append(WrittenBatch(batch, self.batches_durable))
        self._content.write(batch)
        self.batches_written += 1
        self.written(batch)

    def sync(self) -> None:
        """Make everything durable at once; only for use before the process starts to serve."""
        self._undo.clear()
        self._unsynced.clear()
        self._reported.clear()
        self._sync_starts.clear()
        self.batches_durable = self.batches_written

    def sync_deferred(self) -> None:
        """See Store; there is nothing to wait for here."""

    def view(self, *, fatal: bool = True) -> StoreView:
        view = self._content.view()
        return VerifyingView(view, self._verify_each) if self._rotten else view

    def size_bytes(self, spaces: Iterable[Space] = Space) -> int:
        return self._content.size_bytes(spaces)

    def close(self) -> None:
        """Do nothing: the content outlives the process."""

    # --- virtual time -----------------------------------------------------------------------------

    def request_sync(self, number: int, done: Callable[[int], None]) -> None:
        """Sync everything that is written before the sync starts, then call `done(number)`.

        One sync runs at a time. Of the requests made meanwhile, only the newest leads to a sync,
        which covers the others, as in the member's syncer.
        """
        if self._syncing:
            self._waiting = (number, done)
        else:
            self._start(number, done)

    def restart_sync(self) -> None:
        """Begin the running sync again, so that it takes as long as a new one would."""
        for id, _, number, done in self._world.scheduled_arguments(self._finish):
            if id == self._syncing:
                self._start(number, done)

    def restore_speed(self) -> None:
        """End the slowness, also for a running sync that would outlast the fault by much."""
        sync_s, self.slowness = self._sync_s * self.slowness, 1.0
        if sync_s > LONG_SYNC_S:
            self.restart_sync()

    def _start(self, number: int, done: Callable[[int], None]) -> None:
        self._syncs += 1
        self._syncing = self._syncs
        duration_s = self._sync_s * self.slowness * (0.5 + self._random.expovariate(2.0))
        duration_s += self.lateness_s()
        self._world.after(
            duration_s, self._finish, (self._syncs, self.batches_written, number, done)
        )

    def _finish(self, sync: tuple[int, int, int, Callable[[int], None]]) -> None:
        id, covered, number, done = sync
        if id != self._syncing:
            return  # the process has crashed since
        if self.stalled:
            self._world.after(0.01, self._finish, sync)
            return
        if self.full or self._sync_fails:
            kind = StoreFull if self.full else StoreError
            self.failed(kind("a sync of the simulated disk failed"))
            return
        finished = covered - self.batches_durable
        if finished:
            self._sync_starts.append(self.batches_durable)
        self._reported.extend(self._undo[:finished])
        del self._undo[:finished], self._unsynced[:finished]
        self.batches_durable = covered
        self._syncing = 0
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            self._start(*waiting)
        done(number)

    def crash(self) -> int:
        """Lose some of the newest unsynced batches; returns how many."""
        self._syncing = 0
        self._waiting = None
        self._writes_left, self._sync_fails = -1, False
        unsynced = self.batches_written - self.batches_durable
        kept = self._draw_surviving_batches(unsynced)
        for undo in reversed(self._undo[kept:]):
            self._content.write(undo)
        lost = unsynced - kept
        self._reported.extend(self._undo[:kept])
        self._undo.clear()
        self._unsynced.clear()
        self.batches_written -= lost
        self.batches_durable = self.batches_written
        return lost

    def _draw_surviving_batches(self, unsynced: int) -> int:
        fate = self._random.random()
        # Bugs show most often at the extremes: everything is lost, or everything is kept though the
        # disk never reported it as durable.
        if fate < 0.7:
            return 0 if fate < 0.45 else unsynced
        if fate < 0.85:
            return self._random.randint(0, unsynced)
        kept = read_back(self.batches_durable + 1, self._unsynced, self._random)
        self.batches_torn += len(self._unsynced) - kept
        return kept

    @property
    def content(self) -> Store:
        """The content, without a check for damaged records."""
        return self._content

    def as_batch(self) -> Batch:
        """The whole content, as one batch for another disk."""
        whole = Batch()
        for space in Space:
            for key, value in self._scan_all(space):
                whole.put(space, key, value)
        return whole

    # --- failures ---------------------------------------------------------------------------------

    def fail_after(self, writes: int) -> None:
        """After this many more writes, fail all further ones until the process ends."""
        self._writes_left = writes

    def fail_sync(self) -> None:
        """Fail the next sync that ends: what it covered may be on the disk, or not."""
        self._sync_fails = True

    def drop_syncs(self, max_batches: int = MAX_LOST_BATCHES) -> None:
        """From now on, `lose_synced_batches` can take back batches that the disk reports as
        durable.
        """
        self._reported = deque(maxlen=max_batches)
        self._sync_starts = deque(maxlen=max_batches)

    def lose_syncs(self, count: int) -> None:
        """After a crash, return to the content before the last `count` syncs."""
        starts = list(self._sync_starts)[-count:]
        if starts:
            self.lose_synced_batches(self.batches_durable - starts[0], lambda *_: False)

    def lose_synced_batches(self, batches: int, stands: Callable[[Space, bytes], bool]) -> int:
        """After a crash, lose this many of the newest batches that were reported as durable.

        It stops at the last opening of the store, and at a batch with a record that must stay
        (`stands`). Returns how many batches are lost.
        """
        forgotten = 0
        while self._reported and forgotten < batches:
            undo = self._reported[-1]
            if any(stands(space, key) for _, space, key, _ in undo.operations):
                break
            self._content.write(self._reported.pop())
            forgotten += 1
        self.batches_written -= forgotten
        self.batches_durable = self.batches_written
        return forgotten

    @property
    def is_corrupt(self) -> bool:
        """Whether the disk has a damaged record that was not rewritten since."""
        return bool(self._rotten)

    def corrupt_record(self, random: Random) -> tuple[str, bytes]:
        """Damage one record; returns its space and key."""
        keys = {space: [key for key, _ in self._scan_all(space)] for space in Space}
        space = random.choice([space for space in Space if keys[space]])
        key = random.choice(keys[space])
        self._rotten.add((space, key))
        return space.name, key

    def _scan_all(self, space: Space) -> Pairs:
        return self._content.scan(space, b"", b"\xff" * 32)

    def _verify(self, space: Space, key: bytes) -> None:
        if (space, key) in self._rotten:
            raise StoreCorrupt(f"checksum mismatch in record {key!r} of {space.name}")

    def _verify_each(self, space: Space, pairs: Pairs) -> Pairs:
        for key, value in pairs:
            self._verify(space, key)
            yield key, value

    def _overwrite(self, batch: Batch) -> None:
        """Rewriting or deleting a record removes the damage."""
        for kind, space, key, end in batch.operations:
            if kind == DELETE_RANGE:
                for covered, _ in self._content.scan(space, key, end):
                    self._rotten.discard((space, covered))
            else:
                self._rotten.discard((space, key))

    def _undo_batch(self, batch: Batch) -> Undo:
        """The batch that takes `batch` back."""
        undo = Batch()
        steps, content = undo.operations, self._content
        for kind, space, key, argument in batch.operations:
            if kind == DELETE_RANGE:
                steps += [(PUT, space, *pair) for pair in content.scan(space, key, argument)]
            else:
                before = content.get(space, key)
                steps.append(
                    (DELETE, space, key, b"") if before is None else (PUT, space, key, before)
                )
        # If a batch changes a key twice, both steps restore the value from before the batch. The
        # exception is a key that it put and then deleted in a range: only the put's step restores
        # it.
        return undo


class VerifyingView:
    """A view that checks what it reads, as `Disk` does."""

    def __init__(self, view: StoreView, verified: Verifier) -> None:
        self._view = view
        self._verified = verified

    def scan(self, space: Space, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._verified(space, self._view.scan(space, start, end))

    def close(self) -> None:
        self._view.close()


class WrittenBatch(msgspec.Struct, frozen=True):
    """A batch in the log, and the number of durable batches when it was written."""

    batch: Batch
    durable: int


def read_back(first: int, unsynced: Sequence[WrittenBatch], random: Random) -> int:
    """How many of the unsynced batches, from number `first` on, are still complete.

    A disk writes sectors in any order. After a power failure, any of the unsynced sectors may be
    missing, and the shipped code of `store.wal` must find the batches that are still complete.
    Raises Violation if the reader returns what was not written, or reports the torn end as damage.
    """
    log = _encode_record(Batch(), first - 1, 0)  # the last one that was synced
    synced_bytes = len(log)
    for number, written in enumerate(unsynced, first):
        log += _encode_record(written.batch, number, written.durable)
    _tear(log, synced_bytes, random)
    try:
        found, _ = wal.recover({NAME: bytes(log)}, SALT, first - 1)
    except StoreCorrupt as error:
        raise Violation("torn-batch", f"a torn tail is treated as corruption: {error}") from error
    for record, written in zip(found, unsynced, strict=False):
        if _decode_operations(record) != written.batch.operations:
            raise Violation("torn-batch", f"batch {record.sequence} is read back as another one")
    return len(found)


def _decode_operations(record: wal.WalRecord) -> list[Operation] | None:
    try:
        return record.operations()
    except msgspec.DecodeError:
        return None


def _encode_record(batch: Batch, number: int, durable: int) -> bytearray:
    payload = _encode(batch.operations)
    record = bytearray(wal.HEADER_BYTES) + payload
    record += bytes(-len(payload) % wal.ALIGNMENT)
    wal.seal_record(record, len(payload), SALT, number, durable)
    return record


def _tear(log: bytearray, begin: int, random: Random) -> None:
    """Replace some sectors from `begin` on by zeros, as if they had not been written."""
    share = random.random()
    for sector in range(begin // SECTOR_BYTES * SECTOR_BYTES, len(log), SECTOR_BYTES):
        if random.random() < share:
            start, end = max(sector, begin), min(sector + SECTOR_BYTES, len(log))
            log[start:end] = bytes(end - start)
