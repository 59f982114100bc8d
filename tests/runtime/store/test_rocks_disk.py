"""A disk that is full, read-only, or slow."""

import os
import resource
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from raycons.errors import StoreCorrupt, StoreError, StoreFull, StoreLocked, StoreReadOnly
from raycons.runtime.store import tuning
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.rocks import RocksStore

MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (Exception("IO error: No space left on device: While appending to file: x.log"), StoreFull),
        (OSError(27, "File too large"), StoreFull),
        (Exception("IO error: Disk quota exceeded"), StoreFull),
        (Exception("IO error: While open a file: x: Read-only file system"), StoreReadOnly),
        (PermissionError(13, "Permission denied"), StoreReadOnly),
        (FileNotFoundError(2, "No such file or directory", "/data"), StoreReadOnly),
        (Exception("IO error: No such file or directory: 000012.sst"), StoreCorrupt),
        (Exception("Corruption: checksum mismatch"), StoreCorrupt),
        (Exception("IO error: While lock file: x: Resource temporarily unavailable"), StoreLocked),
        (Exception("IO error: While fdatasync: Input/output error"), StoreError),
    ],
)
def test_each_failure_has_its_kind_path_and_remedy(
    error: Exception, kind: type[StoreError]
) -> None:
    told = store_error(error, Path("/data/prod/replica-1"))
    assert type(told) is kind
    assert "/data/prod/replica-1" in str(told)
    assert ";" in str(told)


@pytest.mark.parametrize(
    "name", ["checksums", "corruption", "create_if_missing", "no space left", "permission denied"]
)
def test_the_kind_of_a_failure_does_not_depend_on_the_path(name: str) -> None:
    def kinds(path: Path) -> list[type]:
        table = f"{path}/000012.sst"
        errors = [
            OSError(24, "Too many open files", table),
            Exception(f"IO error: While open a file for appending: {table}: Too many open files"),
            Exception(f"Corruption: Can't access {table}: IO error: Too many open files"),
            OSError(5, "Input/output error", table),
            Exception(f"IO error: While fsync: {path}: Input/output error"),
            Exception(f"Corruption: block checksum mismatch in {table} offset 0 size 9"),
        ]
        return [type(store_error(error, path)) for error in errors]

    assert kinds(Path("/data", name, "replica-1")) == [StoreError] * 5 + [StoreCorrupt]


def test_a_full_manifest_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tuning, "MANIFEST_BYTES", 16_000)
    store, key = RocksStore(tmp_path), bytes(8000)
    first = (tmp_path / "CURRENT").read_text().strip()
    for value in b"1", b"2", b"3":
        batch = Batch()
        batch.put(Space.CURRENT, key, value)
        store.write(batch)
        store.flush()
    store.close()
    assert not (tmp_path / first).exists()
    store = RocksStore(tmp_path)
    assert store.get(Space.CURRENT, key) == b"3"
    store.close()


def fill_until_it_fails(path: Path) -> str:
    """What a process says that fills the store in `path` and then asks it for more."""
    script = """
        import sys
        from raycons.errors import StoreError
        from raycons.runtime.store.contract import Batch, Space
        from raycons.runtime.store.rocks import RocksStore
        store = RocksStore(sys.argv[1])
        if len(sys.argv) > 2:  # from here on no file may grow beyond this
            import resource
            resource.setrlimit(resource.RLIMIT_FSIZE, (int(sys.argv[2]), int(sys.argv[2])))
        batch = Batch()
        batch.put(Space.LOG, b"k", bytes(100_000))
        def told(ask):
            try:
                ask()
            except StoreError as error:
                return type(error).__name__ + " " + str(error)
            return "nothing"
        written = 0
        while (first := told(lambda: store.write(batch))) == "nothing":
            written += 1
            if written % 10 == 0 and (first := told(store.sync)) != "nothing":
                break
            assert written < 10_000
        print("first", first)
        print("write", told(lambda: store.write(batch)))
        print("sync", told(store.sync))
        print("get", told(lambda: store.get(Space.LOG, b"k")))
        print("view", told(store.view))
        print("scan", told(lambda: store.scan(Space.LOG, b"", b"z")))
        store.close()
    """
    arguments = [str(path)]
    if not path.parent.is_mount():
        arguments.append(str(3 * MIB))
    command = [sys.executable, "-c", textwrap.dedent(script), *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout


def check_it_is_full_for_good(said: str, path: Path) -> None:
    lines = said.splitlines()
    assert [line.split()[:2] for line in lines] == [
        [asked, "StoreFull"] for asked in ("first", "write", "sync", "get", "view", "scan")
    ]
    assert all(str(path) in line and "free some" in line for line in lines)


@pytest.mark.usefixtures("processes")
def test_a_file_that_may_not_grow_is_a_full_store(tmp_path: Path) -> None:
    path = tmp_path / "db"
    check_it_is_full_for_good(fill_until_it_fails(path), path)
    store = RocksStore(path)  # what was there before is still there
    assert store.get(Space.LOG, b"k") == bytes(100_000)
    store.close()


@pytest.mark.usefixtures("processes")
def test_tables_that_cannot_be_written_get_nothing_more(tmp_path: Path) -> None:
    """Though the log has room: writers would soon be stopped, and the event loop with them.

    Now and then it happens between the look and the write, and RocksDB says so in its own words.
    """
    script = """
        import resource, sys, time
        from pathlib import Path
        from raycons.errors import StoreError
        from raycons.runtime.store.contract import Batch, Space
        from raycons.runtime.store.rocks import LOG_DIRECTORY, RocksStore
        from raycons.runtime.store.wal import preallocate
        preallocate(Path(sys.argv[1], LOG_DIRECTORY))
        store = RocksStore(sys.argv[1])
        limit = 6 * 1024 * 1024  # more than a segment, less than a table
        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit))
        for number in range(1000):
            batch = Batch()
            batch.put(Space.LOG, b"%d" % number, bytes(100_000))
            try:
                store.write(batch)
                time.sleep(0.001)
                store.sync()
            except StoreError as error:
                print(number, error)
                break
        store.close()
    """
    for attempt in range(5):
        path = tmp_path / f"db-{attempt}"
        command = [sys.executable, "-c", textwrap.dedent(script), str(path)]
        ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
        assert ended.returncode == 0, ended.stderr
        number, message = ended.stdout.split(" ", 1)
        assert int(number) > 100
        assert str(path) in message
        store = RocksStore(path)
        assert store.get(Space.LOG, b"0") == bytes(100_000)
        store.close()
        if "a table could not be written in the background" in message:
            return
    pytest.fail(f"RocksDB was asked to take more each time: {message}")


def test_a_full_disk_is_a_full_store(small_disk: Path) -> None:
    path = small_disk / "db"
    check_it_is_full_for_good(fill_until_it_fails(path), path)


def test_a_disk_without_room_for_a_new_store_is_full(small_disk: Path) -> None:
    (small_disk / "filler").write_bytes(bytes(4 * MIB - 4096))
    with pytest.raises(StoreFull, match="free some"):
        RocksStore(small_disk / "db")


def test_a_read_only_disk_is_named_as_such(small_disk: Path) -> None:
    path = small_disk / "db"
    RocksStore(path).close()
    subprocess.run(["mount", "-o", "remount,ro", str(small_disk)], check=True)
    with pytest.raises(StoreReadOnly, match="remount the disk"):
        RocksStore(path)


SLOW_SYNC = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>
static int slowly(const char *name, int fd) {
    if (access(getenv("SLOW_SYNC"), F_OK) == 0) sleep(1);
    return ((int (*)(int))dlsym(RTLD_NEXT, name))(fd);
}
int fdatasync(int fd) { return slowly("fdatasync", fd); }
int fsync(int fd) { return slowly("fsync", fd); }
"""


@pytest.mark.usefixtures("processes")
def test_a_slow_sync_leaves_the_writing_thread_ticking(tmp_path: Path) -> None:
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("slowing down the disk needs a C compiler")
    source, library = tmp_path / "slow.c", tmp_path / "slow.so"
    source.write_text(SLOW_SYNC)
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    script = """
        import os, sys, threading, time
        from raycons.runtime.store.contract import Batch, Space
        from raycons.runtime.store.rocks import RocksStore
        store = RocksStore(sys.argv[1])
        batch = Batch()
        batch.put(Space.LOG, b"k", bytes(100))
        store.write(batch)
        open(os.environ["SLOW_SYNC"], "w").close()
        began = time.monotonic()
        thread = threading.Thread(target=store.sync)
        thread.start()
        ticks = 0
        while thread.is_alive():
            store.write(batch)
            store.get(Space.LOG, b"k")
            time.sleep(0.001)
            ticks += 1
        print(time.monotonic() - began, ticks)
        os.unlink(os.environ["SLOW_SYNC"])
        store.close()
    """
    said = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(script), str(tmp_path / "db")],
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
        env={**os.environ, "LD_PRELOAD": str(library), "SLOW_SYNC": str(tmp_path / "slow")},
    ).stdout
    took_s, ticks = map(float, said.split())
    assert took_s >= 1.0  # the disk was slow
    assert ticks > 50  # a write or a read that waited for it would leave time for one or two


def test_a_closed_store_has_nothing_to_reclaim(tmp_path: Path) -> None:
    """The thread that reclaims may begin after the member has ended."""
    store = RocksStore(tmp_path / "db")
    store.close()
    store.reclaim()


def test_unlogged_batches_bypass_the_log_and_survive_a_crash_after_a_flush(tmp_path: Path) -> None:
    def batch_of(space: Space, key: bytes) -> Batch:
        (batch := Batch()).put(space, key, b"value of " + key)
        return batch

    store = RocksStore(tmp_path / "db")
    (clearing := Batch()).delete_range(Space.CURRENT, b"a", b"z")
    store.write(clearing)  # must not be replayed on what follows it
    store.write_unlogged(batch_of(Space.CURRENT, b"loaded"))
    store.flush()
    store.write(batch_of(Space.META, b"header"))
    store.sync()
    logged = b"".join(each.read_bytes() for each in (tmp_path / "db" / "wal").iterdir())
    assert b"value of header" in logged and b"value of loaded" not in logged
    crashed = RocksStore(shutil.copytree(tmp_path / "db", tmp_path / "crashed"))
    assert crashed.get(Space.CURRENT, b"loaded") and crashed.get(Space.META, b"header")
    crashed.close()
    store.close()


@pytest.mark.parametrize("size_mib", [5, 100])
def test_unlogged_batches_that_do_not_fit_are_an_error(small_disk: Path, size_mib: int) -> None:
    def load() -> None:
        for number in range(size_mib):
            (batch := Batch()).put(Space.CURRENT, b"%03d" % number, os.urandom(MIB))
            store.write_unlogged(batch)
        store.flush()

    store = RocksStore(small_disk / "db")
    with pytest.raises(StoreFull):
        load()
    store.close()


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["wal/1", "CURRENT", "MANIFEST-*", "*.sst", "LOG"])
def test_an_open_store_names_a_deleted_file_that_it_needs(tmp_path: Path, pattern: str) -> None:
    store = RocksStore(tmp_path / "db")
    assert store.missing_file() is None
    file = min(store.path.glob(pattern))
    file.unlink()
    assert store.missing_file() == (None if pattern == "LOG" else file)
    store.close()


def test_a_copy_in_the_place_of_an_open_store_is_not_its_files(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "db")
    shutil.copytree(store.path.rename(tmp_path / "moved"), store.path)
    assert store.missing_file() == store.path / "wal" / "1"
    store.close()


@pytest.mark.slow
def test_a_store_stays_readable_without_its_files_if_it_may_keep_them_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (65_536, 65_536))
    pairs = [(b"%03d" % number, b"value") for number in range(30)]
    store = RocksStore(tmp_path / "db")
    for key, value in pairs:  # one table each
        (batch := Batch()).put(Space.CURRENT, key, value)
        store.write(batch)
        store.flush()
    store.close()
    store = RocksStore(tmp_path / "db")
    shutil.rmtree(store.path.rename(tmp_path / "deleted"))
    assert list(store.view().scan(Space.CURRENT, b"", b"\xff")) == pairs
    store.close()


def test_a_store_with_too_many_tables_leaves_the_descriptors_to_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (65_536, 65_536))
    assert tuning.open_files(15_000) == tuning.ALL_FILES
    assert tuning.open_files(16_000) == tuning.OPEN_FILES
