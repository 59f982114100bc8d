"""`check_files` finds the damage that a store would meet later, and none in a store in use."""

import contextlib
import errno
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.store import integrity, wal
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.integrity import check_files
from raycons.runtime.store.rocks import RocksStore
from tests.waiting import eventually

LAST = b"\xff" * 8


def write(store: RocksStore, numbers: range, size_bytes: int = 300) -> None:
    for number in numbers:
        batch = Batch()
        for space in Space:
            batch.put(space, b"%06d" % number, Random(number).randbytes(size_bytes))
        store.write(batch)
    store.sync()


def content(store: RocksStore) -> list[tuple[bytes, bytes | None]]:
    keys = [(space, key) for space in Space for key, _ in store.scan(space, b"", LAST)]
    return [(key, store.get(space, key)) for space, key in keys]


def flip(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        byte = os.pread(opened.fileno(), 1, offset)[0]
        os.pwrite(opened.fileno(), bytes([byte ^ 1]), offset)


def files(path: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in path.rglob("*") if file.is_file()}


@pytest.fixture
def store(tmp_path: Path) -> Iterator[RocksStore]:
    """An open store with records in its tables, and later ones only in its log."""
    with contextlib.closing(RocksStore(tmp_path / "db")) as opened:
        write(opened, range(40))
        opened.flush()
        write(opened, range(40, 50))
        yield opened


def test_it_changes_nothing_and_leaves_no_files(
    store: RocksStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(scratch))
    before = {file: raw for file, raw in files(store.path).items() if file.name != "LOG"}
    check_files(store.path, store.position)
    assert before.items() <= files(store.path).items()
    assert not [*scratch.iterdir()]


def test_damage_is_found_behind_the_cache_and_the_store_keeps_working(store: RocksStore) -> None:
    before = content(store)
    table = max(store.path.glob("*.sst"), key=lambda file: file.stat().st_size)
    flip(table, 1000)
    with pytest.raises(StoreCorrupt, match=f"checksum mismatch.*{table}"):
        check_files(store.path, store.position)
    assert content(store) == before
    write(store, range(50, 51))


def test_a_disk_with_large_sectors_is_read_through_an_emptied_cache(
    store: RocksStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB would align direct reads for the temporary folder, which is on another disk."""

    def read_sectors(descriptor: int, buffers: list[Any]) -> int:
        if len(buffers[0]) % 4096:
            raise OSError(errno.EINVAL, "Invalid argument")
        return 0

    def note(descriptor: int) -> None:
        dropped.add(os.fstat(descriptor).st_ino)

    dropped: set[int] = set()
    monkeypatch.setattr(os, "readv", read_sectors)
    monkeypatch.setattr(integrity, "drop_cache", note)
    check_files(store.path, store.position)
    assert dropped == {table.stat().st_ino for table in store.path.glob("*.sst")}


def test_a_view_that_is_not_fatal_leaves_the_store_usable(store: RocksStore) -> None:
    for table in store.path.glob("*.sst"):
        if table.stat().st_size > 10_000:
            flip(table, 6000)
    with pytest.raises(StoreCorrupt):
        list(store.view(fatal=False).scan(Space.CURRENT, b"", LAST))
    write(store, range(50, 51))


@pytest.mark.slow
def test_a_store_that_passes_opens_whole(store: RocksStore, tmp_path: Path) -> None:
    expected, random, found = content(store), Random(1), set()
    for file, raw in sorted(files(store.path).items()):
        if not raw:
            continue
        offsets = [random.randrange(len(raw)) for _ in range(2)] + [max(0, len(raw) - 10)]
        for damage in ("delete", "truncate", *offsets):
            copy = tmp_path / "copy"
            shutil.rmtree(copy, ignore_errors=True)
            shutil.copytree(store.path, copy)
            victim = copy / file.relative_to(store.path)
            if isinstance(damage, int):
                flip(victim, damage)
            elif damage == "truncate":
                os.truncate(victim, len(raw) // 2)
            else:
                victim.unlink()
            try:
                check_files(copy, store.position)
            except StoreCorrupt:
                found.add(file.suffix or file.name.partition("-")[0])
                continue
            with contextlib.closing(RocksStore(copy, create_if_missing=False)) as opened:
                assert content(opened) == expected, (file.name, damage)
    assert found >= {".sst", "CURRENT", "MANIFEST", "1"}


def test_tables_that_the_writer_deletes_meanwhile_are_no_damage(
    store: RocksStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    link_folder, attempts = integrity._link_folder, []

    def compact_first(manifest: str, content: bytes, tables: list[Path]) -> Path:
        attempts.append(manifest)
        if len(attempts) == 1:
            write(store, range(50))
            store.flush()
            store._families[Space.CURRENT].compact_range(None, None)
            eventually(lambda: not all(table.exists() for table in tables))
        return link_folder(manifest, content, tables)

    monkeypatch.setattr(integrity, "_link_folder", compact_first)
    check_files(store.path, store.position)
    assert len(attempts) > 1


@pytest.mark.slow
def test_segments_that_the_writer_overwrites_meanwhile_are_no_damage(
    store: RocksStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_log, attempts = integrity._check_log, []

    def write_first(*arguments: Any) -> None:
        attempts.append(None)
        for _ in range(3 if len(attempts) == 1 else 0):
            write(store, range(1), wal.SEGMENT_BYTES // len(Space))
            store.flush()
        check_log(*arguments)

    monkeypatch.setattr(integrity, "_check_log", write_first)
    check_files(store.path, store.position)
    assert len(attempts) > 1


def test_a_check_that_cannot_run_reports_no_damage(
    store: RocksStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    with pytest.raises(StoreError, match="temporary folder") as raised:
        check_files(store.path, store.position)
    assert type(raised.value) is StoreError
