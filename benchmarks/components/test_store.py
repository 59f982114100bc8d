"""Store batches: a member writes one for each turn of its loop, and one sync covers several."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.runtime.store.contract import Batch, Space, Store
from raycons.runtime.store.memory import MemoryStore
from raycons.runtime.store.rocks import RocksStore

VALUE = b"v" * 100


@pytest.fixture(params=["memory", "rocks"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    """An empty store."""
    made: Store = MemoryStore() if request.param == "memory" else RocksStore(tmp_path / "db")
    yield made
    made.close()


def batches(space: Space, puts: int) -> Iterator[Batch]:
    """Batches of so many new keys, each behind all before."""
    numbers = count()
    while True:
        batch = Batch()
        for _ in range(puts):
            batch.put(space, b"%016d" % next(numbers), VALUE)
        yield batch


@pytest.mark.parametrize("entries", [1, 64], ids=["1-entry", "64-entries"])
def test_write_and_sync(
    benchmark: BenchmarkFixture, store: Store, entries: int, min_rounds: int
) -> None:
    """Entries of 100 bytes until they are on disk: what an acknowledgement waits for."""
    source = batches(Space.LOG, entries)

    def write(batch: Batch) -> None:
        store.write(batch)
        store.sync()

    benchmark.pedantic(write, setup=lambda: ((next(source),), {}), rounds=max(1_000, min_rounds))
    assert store.get(Space.LOG, b"%016d" % (entries - 1)) == VALUE


def test_write_4_000_puts_of_state(
    benchmark: BenchmarkFixture, store: Store, min_rounds: int
) -> None:
    """Applied state on its way out of memory, which nobody waits for: a chunk, unsynced."""
    source = batches(Space.CURRENT, 4_000)
    benchmark.pedantic(store.write, setup=lambda: ((next(source),), {}), rounds=max(50, min_rounds))
    assert store.get(Space.CURRENT, b"%016d" % 3_999) == VALUE
