"""On a disk with room, tables are rewritten when that frees a good part of them."""

import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from raycons.config import MIB
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.store import garbage
from raycons.runtime.store.rocks import RocksStore

VALUE_BYTES = MIB // 16


class Member:
    """A state on a real store, with a clock that the test sets."""

    def __init__(self, store: RocksStore, clock: SimpleNamespace) -> None:
        self.store, self.clock = store, clock
        self.state = WriteBehindState(store, 1, 0, header_key=b"header")

    def write_out(self) -> None:
        self.state.end_entry(self.state.applied[0] + 1, 1)
        while self.state.flush_chunk(lambda *_: b""):
            pass

    def fill(self, prefix: bytes, count: int, value_bytes: int = VALUE_BYTES) -> list[bytes]:
        keys = [prefix + b"%06d" % number for number in range(count)]
        self.state.put_all(Table.CURRENT, {key: os.urandom(value_bytes) for key in keys})
        self.write_out()
        self.store._flush(self.store._families[2])
        return keys

    def delete(self, keys: list[bytes]) -> None:
        for key in keys:
            self.state.delete(Table.CURRENT, key)
        self.write_out()

    def is_due_after(self, seconds: float) -> bool:
        self.clock.now += seconds
        return self.store.has_large_deletions()


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr(garbage, "monotonic", lambda: clock.now)
    monkeypatch.setattr(garbage, "LARGE_BYTES", MIB)
    member = Member(RocksStore(tmp_path / "db"), clock)
    yield member
    member.store.close()


@pytest.mark.slow
@pytest.mark.parametrize("as_range", [True, False])
def test_large_values_among_small_ones_are_freed_once_the_deletions_end(
    member: Member, as_range: bool
) -> None:
    kept = member.fill(b"a/", 1000, 10)
    doomed = member.fill(b"b/large/", 100) + member.fill(b"b/small/", 2000, 10)
    assert member.store.size_bytes() > 6 * MIB
    if as_range:
        member.state.clear(Table.CURRENT, doomed, b"c")
    member.delete([] if as_range else doomed)
    assert not member.is_due_after(0)
    assert member.is_due_after(garbage.QUIET_S)
    member.store.free_large_deletions()
    assert not member.is_due_after(garbage.MAX_WAIT_S)
    assert member.store.size_bytes() < MIB
    assert [key for key, _ in member.state.scan(Table.CURRENT, b"a", b"c")] == kept


@pytest.mark.slow
def test_a_deletion_just_before_a_restart_is_freed_after_it(member: Member) -> None:
    member.fill(b"a/", 20)
    member.state.clear(Table.CURRENT, member.fill(b"b/", 100), b"c")
    member.write_out()
    member.store.close()
    member.store = RocksStore(member.store.path)
    assert member.store.size_bytes() > 7 * MIB
    while member.is_due_after(garbage.QUIET_S):
        member.store.free_large_deletions()
    assert MIB < member.store.size_bytes() < 2 * MIB


def test_deletions_that_never_end_are_freed_too(member: Member) -> None:
    keys = member.fill(b"a/", 100)
    for key in keys[: int(garbage.MAX_WAIT_S)]:
        assert not member.is_due_after(0)
        member.delete([key])
        member.clock.now += 1
    assert member.is_due_after(0)


@pytest.mark.slow
def test_much_data_is_not_rewritten_for_a_little(member: Member) -> None:
    keys = member.fill(b"a/", 400)
    member.delete(keys[::20])
    assert not member.is_due_after(garbage.MAX_WAIT_S)


@pytest.mark.slow
def test_other_data_and_small_deletions_do_not_keep_a_large_one_on_disk(member: Member) -> None:
    others, doomed = member.fill(b"a/", 400), member.fill(b"b/", 20)
    member.delete(others[:1])
    member.state.clear(Table.CURRENT, doomed, b"c")
    member.write_out()
    assert member.is_due_after(garbage.QUIET_S)
