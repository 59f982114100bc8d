"""The memory and the idle CPU time of three members.

Run it with `pytest -qs benchmarks/studies/footprint.py`.
"""

# ruff: noqa: T201 - the figures are its output

import time
from collections.abc import Iterator

import psutil
import pytest

import raycons
from raycons.config import MIB

SECONDS = 10


@pytest.fixture(scope="module")
def cluster(own_ray: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[raycons.Cluster]:
    """Three members on disk."""
    path = tmp_path_factory.mktemp("footprint")
    yield raycons.start(path.name, path=path)
    raycons.stop(path.name, destroy=True)


def members(cluster: raycons.Cluster) -> list[psutil.Process]:
    """Their processes."""
    return [psutil.Process(replica.pid) for replica in cluster.status().replicas]


def test_idle(cluster: raycons.Cluster) -> None:
    """No client asks anything."""
    processes = members(cluster)
    time.sleep(SECONDS / 2)  # the start is over
    before = sum(sum(each.cpu_times()[:2]) for each in processes)
    time.sleep(SECONDS)
    spent_s = sum(sum(each.cpu_times()[:2]) for each in processes) - before
    print(f"idle: {100 * spent_s / SECONDS:.1f} % of a core")


def test_memory(cluster: raycons.Cluster) -> None:
    """200,000 keys of 64 bytes, a hundred at a time."""
    kv = cluster.kv()
    for first in range(0, 200_000, 100):
        puts = (kv.op.put(f"key/{number}", bytes(64)) for number in range(first, first + 100))
        kv.txn().then(*puts).commit()
    print(f"largest member: {max(each.memory_info().rss for each in members(cluster)) // MIB} MiB")
