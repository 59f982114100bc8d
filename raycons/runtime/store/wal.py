"""The write-ahead log: every batch of a store, until the tables hold it as well.

It consists of segments: files of SEGMENT_BYTES, which are overwritten once the tables hold all
their records. Syncing a block that the file already has takes half the time of one that makes it
grow (measured on ext4: 0.15 ms instead of 0.28 ms), because the file system has no metadata to
write.

A record begins at a multiple of 8 bytes, is little endian, and is padded with zeros:

    checksum  4 bytes  CRC-32 of everything after it, including the padding
    length    4 bytes  of the payload; 0 in a mark
    salt      8 bytes  random, new at each opening: distinguishes records of earlier openings
    sequence  8 bytes  one more than in the record before it; in a mark, the same
    durable   8 bytes  the newest record that was on disk when this one was written
    payload            the batch's operations, in MessagePack

Rules of this file:

- A torn tail is distinguished from corruption. Both look like a record that fails its check. But
  after a sync, the next record written says what the sync covered (`durable`). So the log ends
  before the first record that fails, unless another record says that this one was on disk: then the
  store is damaged.
- This also applies to records of an earlier opening, because the tables held everything before the
  next opening began. Such a record also proves that a position is too old, if the tables lost a
  newer one. Only the salt of the position and those at the beginning of a segment count, because a
  batch may contain bytes that look like a record.
- Damage to the end of the log also destroys the records that would prove it. So a log that ends
  before its mark (`wal_mark.py`) is damaged, too.
- A segment is overwritten or cut only when the tables on disk hold its last record. On macOS,
  RocksDB leaves them in the drive's cache, so that cache is emptied first.
- `append` and `trim` run on one thread; syncs, one at a time, and `sync_deferred` may run on
  another. After a failed call the log cannot be used.
"""

import os
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from mmap import PAGESIZE
from pathlib import Path
from struct import Struct
from typing import NamedTuple

import msgspec

from raycons.errors import StoreCorrupt
from raycons.runtime.store.contract import Operation
from raycons.runtime.store.host import CHUNK_BYTES, exists, sync_directory, write_synced
from raycons.runtime.store.permissions import DIRECTORY, FILE
from raycons.runtime.store.wal_mark import Mark, read_mark
from raycons.runtime.system.disks import complete_plain_syncs, sync_data
from raycons.util import thread_locks

SEGMENT_BYTES = 4 * 1024 * 1024
# Enough for a member under load: tables of 16 MiB, the writes during a flush, and the present
# segment.
PREALLOCATED = 6
ALIGNMENT = 8
CHECKSUM = Struct("<I")
FIELDS = Struct("<IQQQ")  # length, salt, sequence, durable
SALT = Struct("<Q")
SALT_OFFSET = 8  # in a record
HEADER_BYTES = CHECKSUM.size + FIELDS.size

_decode = msgspec.msgpack.Decoder(list[Operation]).decode


class WalPosition(NamedTuple):
    """A position in the log of one opening, between two batches."""

    salt: int
    sequence: int  # of the batch before it
    segments: int  # at least this many are on disk


class WalRecord(NamedTuple):
    """One record, and where it ends in its segment."""

    salt: int
    sequence: int
    durable: int
    payload: memoryview
    end: int

    def operations(self) -> list[Operation]:
        return _decode(self.payload)


class WriteAheadLog:
    """The log of one opening of the store, from `start` on.

    `buffered()` returns the number of the newest batches that are in no table on disk yet. The
    tables must hold everything that earlier openings left in `directory`, because it is
    overwritten.

    All methods raise OSError.
    """

    def __init__(self, directory: Path, start: WalPosition, buffered: Callable[[], int]) -> None:
        self._directory = directory
        self._salt = start.salt
        self._sequence = start.sequence
        self._durable = start.sequence
        self._marked = start.sequence  # by the last `sync_deferred`
        self._buffered = buffered
        self._encode = msgspec.msgpack.Encoder().encode_into
        self._buffer = bytearray()
        self._lock = thread_locks.Lock()  # protects the place of the next record, and `_unsynced`
        if not directory.exists():
            directory.mkdir(DIRECTORY)
            sync_directory(directory.parent)
        self._segments = deque(_Segment(file, start.sequence) for file in _files(directory))
        sync_directory(directory)
        self._segments_durable = len(self._segments)
        self._unsynced: list[_Segment | Mark] = []
        # The batches and segments that the current sync, or the last one, makes durable.
        self._covered = start.sequence, self._segments_durable
        self._current = self._begin_segment()
        self._mark = Mark(directory, start.sequence)

    @property
    def position(self) -> WalPosition:
        """The position after the newest batch."""
        return WalPosition(self._salt, self._sequence, self._segments_durable)

    def append(self, operations: list[Operation]) -> int:
        """Pass one batch to the kernel; it is on disk only after `sync`. Returns its length in
        bytes.
        """
        buffer = self._buffer
        self._encode(operations, buffer, HEADER_BYTES)
        length = len(buffer) - HEADER_BYTES
        buffer += bytes(-length % ALIGNMENT)
        with self._lock:
            if self._current.end >= SEGMENT_BYTES:
                self._current = self._begin_segment()
            sequence = self._sequence + 1
            seal_record(buffer, length, self._salt, sequence, self._durable)
            self._current.append(buffer, sequence)
            if not self._unsynced or self._unsynced[-1] is not self._current:
                self._unsynced.append(self._current)
            self._sequence = sequence
        return length

    def sync(self) -> None:
        """Block until everything appended before this call is on disk."""
        with self._lock:
            unsynced = self._take_unsynced()
        for segment in unsynced:
            segment.sync()
        self.end_sync()

    def begin_sync(self) -> list[int] | None:
        """The files that the caller must sync before it calls `end_sync`; None: call `sync`."""
        with self._lock:
            for segment in self._unsynced:
                if segment.is_new:
                    return None  # its directory must be synced as well
            return [segment.descriptor for segment in self._take_unsynced()]

    def end_sync(self) -> None:
        """The sync that `begin_sync` started has completed."""
        before = self._durable
        self._durable, self._segments_durable = self._covered
        if self._durable != before:
            self._mark.write(self._durable)

    def sync_deferred(self) -> None:
        """Let the next sync include the mark, if it has changed."""
        with self._lock:
            if self._marked != self._durable and self._mark.is_open:
                self._marked = self._durable
                self._unsynced.append(self._mark)

    def trim(self) -> None:
        """Free the space of large batches that the tables hold."""
        held = self._sequence - self._buffered()
        with self._lock:
            for segment in self._segments:
                if segment is not self._current and segment.last <= held:
                    segment.trim()

    def missing_file(self) -> Path | None:
        """A segment that was deleted, moved or replaced while it was open, if there is one."""
        with self._lock:
            segments = [*self._segments]
        return next((segment.path for segment in segments if segment.is_missing()), None)

    def close(self) -> None:
        while self._segments:
            self._segments.pop().close()
        self._mark.close()

    def _take_unsynced(self) -> list[_Segment | Mark]:
        unsynced, self._unsynced = self._unsynced, []
        if unsynced:  # otherwise a new segment may exist that is not yet durable
            self._covered = self._sequence, len(self._segments)
        return unsynced

    def _begin_segment(self) -> _Segment:
        """The next segment to write: the oldest one, or a new one if all are still needed."""
        if self._segments and self._segments[0].last <= self._sequence - self._buffered():
            segment = self._segments.popleft()
            segment.rewind()
        else:
            segment = _Segment(self._directory / str(len(self._segments) + 1), self._sequence)
        self._segments.append(segment)
        return segment


class _Segment:
    """One file: the place of the next record, and the number of the last one."""

    def __init__(self, path: Path, last: int) -> None:
        self.end = 0
        self.last = last
        self.is_new = not path.exists()  # its directory entry may not be durable yet
        self.path = path
        self._old_bytes = 0  # of the content that is being overwritten
        self.descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE)

    def rewind(self) -> None:
        complete_plain_syncs(self.descriptor)
        self.end = 0
        self.trim()
        self._old_bytes = os.fstat(self.descriptor).st_size

    def trim(self) -> None:
        if os.fstat(self.descriptor).st_size > 2 * SEGMENT_BYTES:  # one batch made it this large
            complete_plain_syncs(self.descriptor)
            os.ftruncate(self.descriptor, SEGMENT_BYTES)

    def append(self, record: bytearray, sequence: int) -> None:
        offset, end = self.end, self.end + len(record)
        if len(record) > -offset % PAGESIZE and end < self._old_bytes:
            # Fill the new page. Otherwise the kernel first reads it, unless it is still cached.
            record += bytes(min(-end % PAGESIZE, self._old_bytes - end))
        left = memoryview(record)
        # a disk that becomes full writes a part, and reports the error at the next call
        while left:
            written = os.pwrite(self.descriptor, left, offset)
            offset += written
            left = left[written:]
        self.end, self.last = end, sequence

    def sync(self) -> None:
        sync_data(self.descriptor)
        if self.is_new:
            sync_directory(self.path.parent)
            self.is_new = False

    def is_missing(self) -> bool:
        try:
            return not os.path.samestat(self.path.stat(), os.fstat(self.descriptor))
        except FileNotFoundError, NotADirectoryError:
            return True

    def close(self) -> None:
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


def preallocate(directory: Path) -> None:
    """Create the segments of a new log, so that it need not grow at first.

    They are filled with zeros, because writing to blocks that are only reserved would change
    metadata. Raises OSError.
    """
    directory.mkdir(DIRECTORY, parents=True)
    zeros = bytes(SEGMENT_BYTES)
    for number in range(1, PREALLOCATED + 1):
        write_synced(directory / str(number), zeros)
    sync_directory(directory)


def read(directory: Path, position: WalPosition) -> list[WalRecord]:
    """The records after `position`, in order, which are then on disk.

    Raises StoreCorrupt, with the file, if the log is damaged; OSError.
    """
    files = _files(directory)
    if len(files) < position.segments:
        raise StoreCorrupt(
            f"the log in {directory} has lost the segment {len(files) + 1} of at least "
            f"{position.segments}; this replica must not serve again: replace it with a new one"
        )
    content = {str(file): b"" if _is_blank(file) else file.read_bytes() for file in files}
    found, end = recover(content, position.salt, position.sequence)
    if end < (marked := read_mark(directory)):
        raise StoreCorrupt(
            f"the write-ahead log in {directory} is damaged: record {end + 1} cannot be read, yet "
            f"{marked} records were on disk; this replica must not serve again: replace it with a "
            "new one"
        )
    for file in files:  # the caller acts on these records, so the next crash must not lose them
        segment = _Segment(file, end)
        try:
            segment.sync()
        finally:
            segment.close()
    return found


def seal_record(record: bytearray, length: int, salt: int, sequence: int, durable: int) -> None:
    """Fill in the header of a record whose payload of `length` bytes, and padding, are complete."""
    FIELDS.pack_into(record, CHECKSUM.size, length, salt, sequence, durable)
    CHECKSUM.pack_into(record, 0, zlib.crc32(memoryview(record)[CHECKSUM.size :]))


def recover(segments: Mapping[str, bytes], salt: int, after: int) -> tuple[list[WalRecord], int]:
    """The records of the opening `salt` after record `after`, and the number of the last one.

    Raises StoreCorrupt, with a segment, if a record that was on disk is unreadable.
    """
    views = [memoryview(raw) for raw in segments.values()]
    found, end = _contiguous_records(views, salt, after)
    firsts = [_record_at(raw, 0, None) for raw in views]
    salts = {salt, *(first.salt for first in firsts if first is not None)}
    for name, raw in segments.items():
        proof = _durable_after(raw, salts, end)
        if proof is not None:
            raise StoreCorrupt(
                f"the write-ahead log is damaged: record {end + 1} cannot be read, yet {name} "
                f"says at byte {proof} that it was on disk; this replica must not serve again: "
                "replace it with a new one"
            )
    return found, end


def last_readable(segments: Iterable[bytes], position: WalPosition) -> int:
    """The number of the last record that follows `position` without a gap."""
    views = [memoryview(raw) for raw in segments]
    return _contiguous_records(views, position.salt, position.sequence)[1]


def _files(directory: Path) -> list[Path]:
    """The segments, in the order of their creation; they are numbered without gaps."""
    files: list[Path] = []
    while exists(file := directory / str(len(files) + 1)):
        files.append(file)
    return files


def _is_blank(file: Path) -> bool:
    """Whether a segment still has only zeros. This is much faster than a search for records."""
    zeros = bytes(CHUNK_BYTES)
    with file.open("rb") as segment:
        return all(chunk == zeros for chunk in iter(lambda: segment.read(CHUNK_BYTES), b""))


def _contiguous_records(
    segments: list[memoryview], salt: int, after: int
) -> tuple[list[WalRecord], int]:
    """The records after number `after`, as long as each follows the one before, and the last
    number.
    """
    starts = {}
    for raw in segments:
        first = _record_at(raw, 0, salt)
        if first is not None and first.payload:
            starts[first.sequence] = raw
    begin = max((start for start in starts if start <= after + 1), default=None)
    found: list[WalRecord] = []
    if begin is None:
        return found, after
    last = begin - 1
    while (segment := starts.get(last + 1)) is not None:
        for record in _records(segment, salt, last):
            last = record.sequence
            if last > after and record.payload:
                found.append(record)
    return found, max(last, after)


def _records(raw: memoryview, salt: int, last: int) -> Iterator[WalRecord]:
    """The records from the start of the segment, as long as each follows the one before."""
    position = 0
    while (record := _record_at(raw, position, salt)) is not None:
        if record.sequence != (last + 1 if record.payload else last):
            return
        yield record
        last, position = record.sequence, record.end


def _record_at(raw: memoryview, position: int, salt: int | None) -> WalRecord | None:
    """The record at `position`, if there is a complete one of that opening (None: any)."""
    if position + HEADER_BYTES > len(raw):
        return None
    length, its_salt, sequence, durable = FIELDS.unpack_from(raw, position + CHECKSUM.size)
    start = position + HEADER_BYTES
    end = start + length + -length % ALIGNMENT
    if salt not in (None, its_salt) or end > len(raw):
        return None
    if zlib.crc32(raw[position + CHECKSUM.size : end]) != CHECKSUM.unpack_from(raw, position)[0]:
        return None
    return WalRecord(its_salt, sequence, durable, raw[start : start + length], end)


def _durable_after(raw: bytes, salts: set[int], end: int) -> int | None:
    """The offset of a complete later record which shows that more than `end` was on disk."""
    for salt in salts - {0}:  # no record has this salt; a new segment is full of zeros
        sought = SALT.pack(salt)
        found = raw.find(sought)
        while found >= 0:
            start = found - SALT_OFFSET
            if start >= 0 and start % ALIGNMENT == 0 and start + HEADER_BYTES <= len(raw):
                _, _, sequence, durable = FIELDS.unpack_from(raw, start + CHECKSUM.size)
                if end < durable <= sequence and _record_at(memoryview(raw), start, salt):
                    return start
            found = raw.find(sought, found + 1)
    return None
