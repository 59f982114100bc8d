"""The write-ahead log on a disk that loses, tears and damages records."""

import errno
import os
import zlib
from collections.abc import Iterator
from mmap import PAGESIZE
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raycons.errors import StoreCorrupt
from raycons.runtime.store import wal, wal_mark
from raycons.runtime.store.contract import PUT, Operation, Space
from raycons.runtime.store.wal import WalPosition, WriteAheadLog
from raycons.runtime.system import disks

SECTOR_BYTES = 512  # what a disk writes whole or not at all


@pytest.fixture(autouse=True)
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 2000)


def batch(number: int, size_bytes: int = 100) -> list[Operation]:
    return [(PUT, Space.LOG, b"%d" % number, bytes([number % 256]) * size_bytes)]


class Machine:
    """A log, the tables behind it, and what of both survives when the power goes."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.batches: list[list[Operation]] = []
        self.tables = WalPosition(0, 0, 0)  # as they are on disk
        self.synced = 0  # how many batches are there for certain
        self.on_disk: dict[str, bytes] = {}
        self.names: set[str] = set()  # of the files that a power failure leaves there for certain
        self.salts = 0
        self.during_sync = 0  # so many batches are written while a sync is under way
        self.by_kernel = False  # the log leaves its files to somebody else, where it may
        monkeypatch.setattr("raycons.runtime.store.wal.sync_data", self._fdatasync)
        monkeypatch.setattr("raycons.runtime.store.wal_mark.sync_data", self._fdatasync)
        monkeypatch.setattr("raycons.runtime.store.wal_mark.sync_directory", self._sync_directory)
        monkeypatch.setattr("raycons.runtime.store.wal.sync_directory", self._sync_directory)
        self.open()

    def open(self) -> None:
        """Read what is there, check that it is a prefix with all that was synced, and go on."""
        records = wal.read(self.directory, self.tables)
        end = self.tables.sequence
        for record in records:
            assert record.sequence == end + 1
            assert record.operations() == self.batches[end]
            end = record.sequence
        assert end >= self.synced
        del self.batches[end:]
        self.synced = end
        self.salts += 1
        self.tables = WalPosition(self.salts, end, self.tables.segments)
        self.log = WriteAheadLog(
            self.directory, self.tables, lambda: len(self.batches) - self.tables.sequence
        )

    def append(self, size_bytes: int) -> None:
        self.batches.append(batch(len(self.batches) + 1, size_bytes))
        self.log.append(self.batches[-1])

    def sync(self, during: int = 0) -> None:
        covered, self.during_sync = len(self.batches), during
        files = self.log.begin_sync() if self.by_kernel else None
        if files is None:
            self.log.sync()
        else:
            for descriptor in files:
                self._fdatasync(descriptor)
            self.log.end_sync()
        self.during_sync = 0
        self.synced = max(self.synced, covered)

    def flush(self) -> None:
        """RocksDB writes its tables when it likes, also before the log is synced."""
        self.tables = self.log.position
        assert self.tables.sequence == len(self.batches)
        self.synced = max(self.synced, self.tables.sequence)

    def die(self) -> None:
        """The process ends; what it handed to the kernel stays."""
        self.log.close()

    def lose_power(self, random: Random) -> None:
        """Of what was not synced each sector is on disk or not, and files may be too short."""
        self.log.close()
        for file in self.directory.iterdir():
            seen, kept = file.read_bytes(), self.on_disk.get(file.name, b"")
            shortest, longest = sorted([len(kept), len(seen)])
            size = random.choice([shortest, longest, random.randint(shortest, longest)])
            kept, seen = kept.ljust(size, b"\0"), seen.ljust(size, b"\0")
            sectors = [
                random.choice([seen, kept])[place : place + SECTOR_BYTES]
                for place in range(0, size, SECTOR_BYTES)
            ]
            file.write_bytes(b"".join(sectors)[:size])
            if file.name not in self.names and random.random() < 0.5:
                file.unlink()

    def do(self, step: str, random: Random) -> None:
        match step:
            case "append":
                self.append(random.randint(0, 700))
            case "large":
                self.append(5000)
            case "sync":
                self.by_kernel = random.random() < 0.5
                self.sync(during=random.choice([0, 0, 1, 3]))
            case "sync_deferred":
                self.log.sync_deferred()
                if self.synced == len(self.batches) and random.random() < 0.5:
                    self.sync()
            case "flush":
                self.flush()
            case "trim":
                self.log.trim()
            case "die":
                self.die()
                self.open()
            case "power":
                self.lose_power(random)
                self.open()

    def _fdatasync(self, descriptor: int) -> None:
        name = os.path.basename(os.readlink(f"/proc/self/fd/{descriptor}"))
        self.on_disk[name] = os.pread(descriptor, 1 << 30, 0)
        while self.during_sync:
            self.during_sync -= 1
            self.append(100)

    def _sync_directory(self, directory: Path) -> None:
        if directory == self.directory:
            self.names = {file.name for file in directory.iterdir()}


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    made = Machine(tmp_path / "wal", monkeypatch)
    yield made
    made.die()


STEPS = ["append"] * 6 + ["large", "sync", "sync", "sync_deferred", "flush", "trim", "die", "power"]


@pytest.mark.slow
@settings(max_examples=300, suppress_health_check=[HealthCheck.too_slow])
@given(steps=st.lists(st.sampled_from(STEPS), max_size=80), seed=st.integers(0, 2**32))
def test_whatever_happens_what_was_synced_is_there_in_order(steps: list[str], seed: int) -> None:
    """And nothing that is whole is taken for damaged: `open` raises nothing."""
    random = Random(seed)
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(wal, "SEGMENT_BYTES", 2000)
        machine = Machine(Path(folder) / "wal", patch)
        for step in steps:
            machine.do(step, random)
        machine.die()
        machine.open()
        machine.die()


@pytest.mark.slow
@settings(max_examples=300, suppress_health_check=[HealthCheck.too_slow])
@given(steps=st.lists(st.sampled_from(STEPS[:-2]), max_size=60), seed=st.integers(0, 2**32))
def test_a_flipped_bit_is_refused_or_harmless(steps: list[str], seed: int) -> None:
    random = Random(seed)
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(wal, "SEGMENT_BYTES", 2000)
        machine = Machine(Path(folder) / "wal", patch)
        for step in ["append", *steps, "sync", "sync_deferred", *["append"] * random.randint(0, 2)]:
            machine.do(step, random)
        synced = machine.synced
        machine.die()
        file = random.choice(sorted(machine.directory.iterdir()))
        raw = bytearray(file.read_bytes())
        raw[random.randrange(len(raw))] ^= 1 << random.randrange(8)
        file.write_bytes(raw)
        try:
            found = wal.read(machine.directory, machine.tables)
        except StoreCorrupt:
            return
        following = machine.batches[machine.tables.sequence :]
        assert len(found) >= synced - machine.tables.sequence
        assert [record.operations() for record in found] == following[: len(found)]


def test_segments_are_written_over_once_the_tables_hold_them(machine: Machine) -> None:
    for number in range(300):
        machine.append(200)
        if number % 20 == 19:
            machine.flush()
    assert 2 <= len(list(machine.directory.iterdir())) <= 4
    machine.append(200)
    machine.die()
    machine.open()  # behind the end lie older records, whole and in their places
    assert len(machine.batches) == 301
    for _ in range(100):  # nothing more reaches the tables
        machine.append(200)
    machine.sync()
    assert len(list(machine.directory.iterdir())) >= 10


def test_a_record_of_an_earlier_opening_is_never_read_again(tmp_path: Path) -> None:
    """The place, the lengths and the numbers are the same: only the salt tells them apart."""
    before, now = WalPosition(1, 2, 0), WalPosition(2, 2, 0)
    for position, numbers in (before, [3, 4, 5]), (now, [3]):
        log = WriteAheadLog(tmp_path, position, lambda: 0)
        for number in numbers:
            log.append(batch(number))
        log.sync()
        log.close()
    assert [record.sequence for record in wal.read(tmp_path, now)] == [3]


def test_a_write_takes_one_sync_and_a_write_call_each_for_its_record_and_the_mark(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes, syncs, pwrite = Mock(), Mock(), os.pwrite

    def counted(descriptor: int, data: bytes, offset: int) -> int:
        writes()
        return pwrite(descriptor, data, offset)

    monkeypatch.setattr(os, "pwrite", counted)
    monkeypatch.setattr(wal, "sync_data", syncs)
    monkeypatch.setattr(wal_mark, "sync_data", syncs)
    for _ in range(10):
        machine.append(100)
        machine.sync()
    assert (writes.call_count, syncs.call_count) == (20, 10)
    for _ in range(3):  # the mark is synced once in a pause
        machine.log.sync_deferred()
        machine.sync()
    assert (writes.call_count, syncs.call_count) == (20, 11)


@pytest.mark.parametrize("damage", ["truncated", "zeroed"])
@pytest.mark.parametrize("ending", ["kill", "power failure"])
def test_a_log_that_lost_its_synced_end_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damage: str, ending: str
) -> None:
    machine = Machine(tmp_path / "wal", monkeypatch)
    log = machine.directory / "1"
    for _ in range(5):
        before = log.read_bytes()
        machine.append(100)
        machine.sync()
    if ending != "kill":
        machine.log.sync_deferred()
        machine.sync()
    machine.die()
    if ending == "power failure":
        (tmp_path / "wal.end").write_bytes(machine.on_disk["wal.end"])
    log.write_bytes(before if damage == "truncated" else before.ljust(log.stat().st_size, b"\0"))
    with pytest.raises(StoreCorrupt, match="record 5 cannot be read, yet 5 records were on disk"):
        machine.open()


@pytest.mark.parametrize("left", [None, b"", b"\x01" * 10, bytes(32), b"\xff" * 32])
def test_a_log_without_a_readable_mark_opens(machine: Machine, left: bytes | None) -> None:
    """Earlier releases wrote no such file, and a crash may interrupt its creation."""
    machine.append(100)
    machine.sync()
    machine.die()
    mark = machine.directory.with_name("wal.end")
    mark.unlink() if left is None else mark.write_bytes(left)
    machine.open()
    assert machine.batches == [batch(1)]


@pytest.mark.parametrize("fault", ["open", "write", "sync", "irreplaceable"])
def test_a_mark_that_fails_at_an_opening_is_replaced_or_left_out(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    machine.die()
    mark = machine.directory.with_name("wal.end")
    mark.unlink()
    if fault == "irreplaceable":
        mark.mkdir()
    else:
        mark.symlink_to({"open": mark, "write": "/dev/full", "sync": "/dev/null"}[fault])
    monkeypatch.setattr(wal_mark, "sync_data", disks.sync_data)
    machine.open()
    for step in ("append", "sync", "sync_deferred", "sync", "die"):
        machine.do(step, Random(1))
    assert len(machine.batches) == 1
    assert wal_mark.read_mark(machine.directory) == (fault != "irreplaceable")


def test_the_log_continues_while_its_mark_cannot_be_written(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    mark, pwrite = machine.directory.with_name("wal.end"), os.pwrite

    def full_for_the_mark(descriptor: int, data: bytes, offset: int) -> int:
        if os.path.samestat(os.fstat(descriptor), mark.stat()):
            raise OSError(errno.ENOSPC, "No space left on device")
        return pwrite(descriptor, data, offset)

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", full_for_the_mark)
        for step in ("append", "sync", "sync_deferred", "sync") * 2:
            machine.do(step, Random(1))
    assert caplog.text.count("event=mark-failed") == 1
    os.truncate(mark, 0)  # a write to a mapping would now kill the process, as on a full btrfs
    machine.append(100)
    machine.sync()
    assert wal_mark.read_mark(machine.directory) == 3


def test_a_position_that_is_too_old_is_refused(machine: Machine) -> None:
    """RocksDB takes a damaged record of its manifest for an unfinished one, and forgets it."""
    old = machine.tables
    machine.append(100)
    machine.sync()
    machine.die()
    machine.open()
    for _ in range(3):
        machine.append(100)
        machine.sync()
    with pytest.raises(StoreCorrupt, match="cannot be read, yet"):
        wal.read(machine.directory, old)


def test_a_batch_that_holds_what_looks_like_a_record_proves_nothing(machine: Machine) -> None:
    """Else whoever may write a value could have every replica refuse its store."""
    fields = wal.FIELDS.pack(0, 123, 1 << 40, 1 << 40)
    forged = wal.CHECKSUM.pack(zlib.crc32(fields)) + fields
    for shift in range(wal.ALIGNMENT):
        machine.batches.append([(PUT, Space.LOG, b"k", bytes(shift) + forged)])
        machine.log.append(machine.batches[-1])
    machine.sync()
    machine.die()
    machine.open()
    assert len(machine.batches) == wal.ALIGNMENT


def test_a_segment_that_one_batch_made_large_is_made_small_again(machine: Machine) -> None:
    machine.append(50_000)
    while len(list(machine.directory.iterdir())) < 2:
        machine.append(100)
    machine.flush()
    for _ in range(40):
        machine.append(100)
        machine.flush()
    assert max(file.stat().st_size for file in machine.directory.iterdir()) < 3 * 2000


def test_a_large_segment_is_trimmed_only_when_the_tables_hold_its_batch(machine: Machine) -> None:
    machine.append(50_000)
    machine.append(100)
    machine.log.trim()
    large = machine.directory / "1"
    assert large.stat().st_size > 50_000
    machine.flush()
    machine.log.trim()
    assert large.stat().st_size == 2000


def test_what_is_written_during_a_sync_is_not_said_to_be_on_disk(machine: Machine) -> None:
    machine.append(100)
    machine.sync(during=2)
    machine.append(100)
    machine.sync()
    machine.append(100)
    records = wal.read(machine.directory, machine.tables)
    assert [record.durable for record in records] == [0, 0, 0, 1, 4]


@pytest.mark.parametrize("by_kernel", [True, False])
def test_a_sync_covers_every_segment_that_was_written(machine: Machine, by_kernel: bool) -> None:
    machine.by_kernel = by_kernel
    for segments in (3, 2):  # first new ones, then reused ones
        for _ in range(segments):
            machine.append(wal.SEGMENT_BYTES)
        machine.sync()
        files = {file.name: file.read_bytes() for file in machine.directory.iterdir()}
        assert machine.on_disk.items() >= files.items()
        assert machine.names == {"1", "2", "3"}
        machine.flush()


def test_the_marks_of_earlier_releases_hide_no_batch_and_still_prove_damage() -> None:
    log = bytearray()
    for sequence in 1, 2:
        for payload, durable in (b"12345678", sequence - 1), (b"", sequence):
            record = bytearray(wal.HEADER_BYTES) + payload
            wal.seal_record(record, len(payload), 7, sequence, durable)
            log += record
    found, _ = wal.recover({"1": bytes(log)}, 7, 0)
    assert [record.sequence for record in found] == [1, 2]
    log[-wal.HEADER_BYTES - 1] ^= 1
    with pytest.raises(StoreCorrupt, match="record 2 cannot be read"):
        wal.recover({"1": bytes(log)}, 7, 0)


def test_a_sync_with_nothing_new_does_not_touch_the_disk(machine: Machine) -> None:
    machine.append(100)
    machine.sync()
    machine.log.sync_deferred()
    machine.sync()
    machine.on_disk.clear()
    machine.sync()
    assert machine.on_disk == {}


@pytest.mark.parametrize("by_kernel", [True, False])
def test_a_sync_with_nothing_new_vouches_for_no_new_segment(
    tmp_path: Path, by_kernel: bool
) -> None:
    """Its name may not outlive a power failure; and a log that lost a segment is refused."""
    log = WriteAheadLog(tmp_path / "wal", WalPosition(0, 0, 0), lambda: 0)
    if by_kernel:
        assert log.begin_sync() == []
        log.end_sync()
    else:
        log.sync()
    assert log.position.segments == 0
    log.append(batch(1))
    assert log.begin_sync() is None  # only a sync of the directory, too, makes it last
    log.sync()
    assert log.position.segments == 1
    log.close()


def test_a_lost_segment_is_named(machine: Machine) -> None:
    for _ in range(60):
        machine.append(200)
    machine.sync()
    machine.flush()
    machine.die()
    lost = machine.directory / str(len(list(machine.directory.iterdir())))
    lost.unlink()
    with pytest.raises(StoreCorrupt, match=f"{machine.directory} has lost the segment {lost.name}"):
        wal.read(machine.directory, machine.tables)


def test_set_aside_segments_hold_nothing_and_are_the_first_to_be_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = tmp_path / "db" / "wal"
    wal.preallocate(directory)
    sizes = {file.name: file.stat().st_size for file in directory.iterdir()}
    assert len(sizes) == wal.PREALLOCATED
    machine = Machine(directory, monkeypatch)
    machine.append(100)
    machine.sync()
    assert {file.name: file.stat().st_size for file in directory.iterdir()} == sizes
    machine.die()
    machine.open()
    assert machine.batches == [batch(1)]
    machine.die()


def test_a_mac_empties_the_cache_of_its_drive_before_a_segment_loses_its_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB's flush leaves the tables in that cache, where a power loss takes them."""
    first, seen = tmp_path / "1", list[bytes]()  # the first segment at each full sync
    monkeypatch.setattr(disks, "LINUX", False)
    monkeypatch.setattr(disks.fcntl, "fcntl", lambda *_: seen.append(first.read_bytes()))
    first.touch()
    buffered = [0]
    log = WriteAheadLog(tmp_path, WalPosition(1, 0, 0), lambda: buffered[0])
    for number in 1, 2:  # each fills a segment
        log.append(batch(number, 3 * wal.SEGMENT_BYTES))
        buffered[0] += 1
    for lose in log.trim, lambda: log.append(batch(3)):
        before, buffered[0] = first.read_bytes(), 0  # RocksDB has flushed
        seen.clear()
        lose()
        assert first.read_bytes() != before and seen[:1] == [before]
    log.close()


def test_a_segment_that_only_begins_with_zeros_is_not_blank(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal, "CHUNK_BYTES", 100)
    machine = Machine(tmp_path / "wal", monkeypatch)
    for _ in range(3):
        machine.append(100)
        machine.sync()
    machine.log.close()
    with (machine.directory / "1").open("r+b") as segment:
        segment.write(bytes(100))
    with pytest.raises(StoreCorrupt, match="record 1 cannot be read"):
        machine.open()


def test_the_first_write_to_an_old_page_covers_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 4 * PAGESIZE)
    (tmp_path / "1").write_bytes(b"\xff" * wal.SEGMENT_BYTES)
    start = WalPosition(1, 0, 1)
    log = WriteAheadLog(tmp_path, start, lambda: 0)
    batches = [batch(number, PAGESIZE // 3) for number in range(4)]
    for each in batches:
        log.append(each)
    log.close()
    assert len((tmp_path / "1").read_bytes().rstrip(b"\xff")) == 2 * PAGESIZE
    assert [record.operations() for record in wal.read(tmp_path, start)] == batches
