"""Deleted data is freed by rewriting the tables that hold it."""

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.config import MIB
from raycons.runtime.store import garbage
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.rocks import RocksStore

VALUE_BYTES = 100_000


def filled(path: Path, keys: int) -> RocksStore:
    store = RocksStore(path / "db")
    for number in range(keys):
        batch = Batch()
        batch.put(Space.CURRENT, b"%06d" % number, os.urandom(VALUE_BYTES))
        store.write(batch)
    store.flush()  # only tables count, and RocksDB would write them in the background
    return store


def delete(store: RocksStore, first: int, last: int) -> None:
    batch = Batch()
    for number in range(first, last):
        batch.delete(Space.CURRENT, b"%06d" % number)
    store.write(batch)


@pytest.mark.slow
def test_a_few_deleted_values_are_freed_if_they_are_large(tmp_path: Path) -> None:
    store = filled(tmp_path, 400)
    try:
        before = store.size_bytes()
        assert before > 35 * MIB
        assert not store.has_garbage()
        delete(store, 0, 5)
        assert not store.has_garbage()  # not worth it
        delete(store, 100, 300)
        assert store.has_garbage()
        store.reclaim()
        assert not store.has_garbage()
        assert store.size_bytes() < 0.6 * before
        assert store.get(Space.CURRENT, b"000099") is not None
        assert store.get(Space.CURRENT, b"000100") is None
    finally:
        store.close()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The time that decides when to free what seems little."""
    made = SimpleNamespace(now=100.0)
    monkeypatch.setattr(garbage, "monotonic", lambda: made.now)
    return made


@pytest.mark.slow
def test_a_few_large_values_among_many_small_ones_are_freed_later(
    tmp_path: Path, clock: SimpleNamespace
) -> None:
    store = filled(tmp_path, 200)
    try:
        batch = Batch()
        for number in range(100_000):
            batch.put(Space.CURRENT, b"small/%06d" % number, b"1")
        store.write(batch)
        before = store.size_bytes()
        delete(store, 0, 200)
        assert not store.has_garbage()
        clock.now += garbage.PAUSE_S
        assert store.has_garbage()
        store.reclaim()
        assert not store.has_garbage()
        assert store.size_bytes() < 0.5 * before
        clock.now += 10 * garbage.PAUSE_S
        assert not store.has_garbage()
    finally:
        store.close()


class Family:
    """A family of 1,000 values, which take 100 MiB, on a disk without room to merge tables."""

    def __init__(self) -> None:
        self.failures = 0
        self.freed: list[tuple[bytes, bytes]] = []

    def property_int_value(self, name: str) -> int:
        return 1000 if name == "rocksdb.estimate-num-keys" else 100 * MIB

    def compact_range(self, start: bytes, end: bytes) -> None:
        self.failures += 1
        self.freed.append((start, end))


def test_what_the_disk_had_no_room_to_free_is_freed_later(clock: SimpleNamespace) -> None:
    family: Any = Family()
    deleted = garbage.GarbageTracker(family, merge_bytes=0)
    for number in range(100, 200):
        deleted.add(b"%d" % number)
    assert deleted.is_worth_freeing(0)
    deleted.free(lambda: family.failures)
    assert not deleted.is_worth_freeing(0)  # deletions need not wait for it
    clock.now += garbage.PAUSE_S
    assert deleted.is_worth_freeing(0)
    deleted.free(lambda: 0)
    assert family.freed == [(b"100", b"199")] * 2
    clock.now += garbage.PAUSE_S
    assert not deleted.is_worth_freeing(0)
