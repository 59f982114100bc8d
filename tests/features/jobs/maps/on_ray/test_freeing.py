"""Members return the disk space of a batch that is forgotten. With `-s`, these print how fast."""

import os
import time
from contextlib import suppress
from pathlib import Path

import pytest

from raycons.config import MIB, MemberSettings
from raycons.runtime.store.garbage import LARGE_BYTES
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

RESULT_BYTES = MIB // 4


def used_bytes(root: Path, pattern: str = "*") -> int:
    size_bytes = 0
    for file in root.rglob(pattern):
        with suppress(FileNotFoundError):
            size_bytes += file.stat().st_size
    return size_bytes


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("results_mib", "log_mib"), [(60, 4), pytest.param(1024, 64, marks=pytest.mark.long)]
)
def test_a_forgotten_batch_frees_its_disk_and_leaves_the_history(
    cluster_factory: ClusterFactory, recordings: Recordings, results_mib: int, log_mib: int
) -> None:
    cluster = cluster_factory.start(member=MemberSettings(log_limit_bytes=log_mib * MIB))
    kv = recordings.wrap(cluster.kv())
    batch = cluster.map("large", os.urandom, [RESULT_BYTES] * (results_mib * MIB // RESULT_BYTES))
    batch.watch()
    stores = [cluster_factory.store(id) for id in (1, 2, 3)]
    left_bytes = log_mib * MIB + LARGE_BYTES
    writes_s: list[float] = []

    def table_bytes() -> list[int]:
        began = time.monotonic()
        kv.put("beside", b"%d" % len(writes_s))
        writes_s.append(time.monotonic() - began)
        return [used_bytes(store, "*.sst") for store in stores]

    eventually(lambda: min(table_bytes()) > 2 * left_bytes, within_s=60, what="it is stored")
    before, full_bytes = (
        cluster.kv().range(prefix="beside").revision,
        used_bytes(cluster_factory.root),
    )
    term, first_write, began = cluster.status().term, len(writes_s), time.monotonic()
    assert batch.delete()
    forget_s = time.monotonic() - began
    eventually(lambda: max(table_bytes()) < left_bytes, within_s=120, what="it is freed")
    print(  # noqa: T201
        f"forget: {forget_s:.3f} s; from {full_bytes // MIB}"
        f" to {used_bytes(cluster_factory.root) // MIB} MiB"
        f" in {time.monotonic() - began:.0f} s; slowest write: {max(writes_s[first_write:]):.3f} s;"
        f" elections: {cluster.status().term - term}"
    )
    assert cluster.kv().range(prefix="beside", revision=before), "it is not compacted"
