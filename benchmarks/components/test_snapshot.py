"""Snapshot streaming: a whole state out of one member's store, and into another's."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import SnapshotMeta
from raycons.runtime.member.serving.snapshots import SnapshotStream
from raycons.runtime.member.storage.regions import state_prefix
from raycons.runtime.member.storage.state_view import SnapshotInstaller, StateView
from raycons.runtime.store.contract import Batch, Space, Store
from raycons.runtime.store.rocks import RocksStore

GROUP, GENERATION = 1, 1
KEYS, VALUE = 10_000, b"v" * 1_000


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """A member's, with 10 MB of state."""
    made = RocksStore(tmp_path / "db")
    batch = Batch()
    for number in range(KEYS):
        batch.put(Space.CURRENT, state_prefix(GROUP, GENERATION) + b"%08d" % number, VALUE)
    made.write(batch)
    yield made
    made.close()


def pieces(store: Store) -> list[bytes]:
    """All pieces of a new snapshot, in the size in which members send them."""
    view = StateView(store.view(), GROUP, GENERATION)
    meta = SnapshotMeta((1, 1), 0, Configuration((), 1), 0)
    stream = SnapshotStream(1, meta, view, MemberSettings().snapshot_chunk_bytes)
    found: list[bytes] = []
    while (piece := stream.chunk(len(found))) is not None:
        found.append(piece.data)
    stream.close()
    return found


def test_read_10_000_keys_of_1_000_bytes(benchmark: BenchmarkFixture, store: Store) -> None:
    """The sender's part."""
    assert sum(map(len, benchmark(pieces, store))) > KEYS * len(VALUE)


def test_stage_10_000_keys_of_1_000_bytes(benchmark: BenchmarkFixture, store: Store) -> None:
    """The receiver's part, beside the state that it has."""
    received = pieces(store)

    def stage() -> int:
        staging = SnapshotInstaller(store, GROUP, GENERATION + 1)
        return sum(map(staging.add, received))

    assert benchmark(stage) == KEYS
