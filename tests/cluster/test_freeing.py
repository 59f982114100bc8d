"""Members return the disk space of a batch that is forgotten."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import pytest

from raycons.config import MIB, MemberSettings
from tests.cluster.yard import Yard, eventually


def table_bytes(root: Path) -> int:
    size_bytes = 0
    for table in root.rglob("*.sst"):
        with suppress(FileNotFoundError):
            size_bytes += table.stat().st_size
    return size_bytes


@pytest.mark.timeout(240)
def test_a_forgotten_batch_frees_its_disk_and_leaves_the_history(yard: Yard) -> None:
    cluster = yard.start(member=MemberSettings(log_limit_bytes=4 * MIB))
    batch = cluster.map("large", os.urandom, [MIB // 4] * 240)
    assert sum(map(len, batch)) == 60 * MIB
    stores = [yard.store(id) for id in (1, 2, 3)]
    eventually(lambda: min(map(table_bytes, stores)) > 40 * MIB, within_s=60, what="it is stored")

    before = cluster.kv().range(prefix="mine").revision
    assert batch.forget()
    eventually(lambda: max(map(table_bytes, stores)) < 24 * MIB, within_s=120, what="it is freed")
    assert not cluster.kv().range(prefix="mine", revision=before)  # it is not compacted
