"""Flips, zeroes, truncates and deletes each file of a store, one damage at a time.

Each outcome is an intact store or a refusal. The store is copied while it is open, which leaves
what a kill leaves, so none of the exceptions in `docs/internals/storage.md` applies.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from mmap import PAGESIZE
from pathlib import Path
from random import Random

import pytest

from raycons.errors import StoreError
from raycons.runtime.store import directory, wal
from raycons.runtime.store.contract import Batch, Space, Store

Content = dict[tuple[Space, bytes], bytes]


def flip(file: Path, offset: int) -> None:
    raw = bytearray(file.read_bytes())
    raw[offset] ^= 1 << offset % 8
    file.write_bytes(raw)


def zero_page(file: Path, offset: int) -> None:
    raw = bytearray(file.read_bytes())
    page = slice(offset - offset % PAGESIZE, offset - offset % PAGESIZE + PAGESIZE)
    raw[page] = bytes(len(raw[page]))
    file.write_bytes(raw)


def delete(file: Path, offset: int) -> None:
    file.unlink()


def damages(file: Path, random: Random) -> Iterator[tuple[Callable[[Path, int], None], int]]:
    """Each kind of damage at the start, at the end and at a random place of the file's content."""
    yield delete, 0
    if size := len(file.read_bytes().rstrip(b"\0")):
        for damage in flip, zero_page, os.truncate:
            for offset in 0, random.randrange(size), size - 1:
                yield damage, offset


def content_of(store: Store) -> Content:
    return {(it, key): value for it in Space for key, value in store.scan(it, b"", b"\xff" * 16)}


def random_batch(random: Random) -> Batch:
    batch = Batch()
    for space in random.sample(list(Space), 2):
        batch.put(space, b"%d" % random.randrange(200), random.randbytes(random.randrange(200)))
    return batch


def leave_store(root: Path, left: Path, history: str, random: Random) -> Content:
    """Fill a new store below `root`, and copy it to `left`; returns all that it has synced."""
    directory.create(root, cluster_name="c", cluster_id="u", replica=1, settings=b"{}")
    with closing(directory.open(root, "c", 1)) as held, closing(held.open_store()) as store:
        for _ in range(40):
            (store.write_unlogged if history == "restored" else store.write)(random_batch(random))
        store.flush()
        for _ in range(random.randrange(40, 80)):
            store.write(random_batch(random))
            store.sync()
        content = content_of(store)
        if history == "stopped":
            store.close()
        shutil.copytree(root, left)
    return content


def read_store(root: Path) -> Content | None:
    """All that the store holds; None if it is refused, at its opening or by a read."""
    try:
        with closing(directory.open(root, "c", 1)) as held, closing(held.open_store()) as store:
            return content_of(store)
    except StoreError:
        return None


@pytest.mark.slow
@pytest.mark.parametrize("history", ["killed", "stopped", "restored"])
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))]
)
def test_each_damage_leaves_an_intact_store_or_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, history: str, seed: int
) -> None:
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 2 * PAGESIZE)
    random, left, damaged = Random(seed), tmp_path / "left", tmp_path / "damaged"
    whole = leave_store(tmp_path / "root", left, history, random)
    outcomes: dict[str, list[str]] = {"intact": [], "refused": [], "wrong": []}
    for file in sorted(filter(Path.is_file, directory.replica_path(left, "c", 1).rglob("*"))):
        name = file.relative_to(left)
        for damage, offset in damages(file, random):
            shutil.copytree(left, damaged)
            damage(damaged / name, offset)
            found = read_store(damaged)
            outcome = "refused" if found is None else "intact" if found == whole else "wrong"
            outcomes[outcome].append(f"{damage.__name__} {name} at {offset}")
            shutil.rmtree(damaged)
    assert outcomes["wrong"] == []
    assert outcomes["intact"] and outcomes["refused"]
