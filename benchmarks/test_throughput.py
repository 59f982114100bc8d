"""Durable writes per second, on Ray actors with real disks and sockets.

A round is one second in which each client waits for one put of 64 bytes at a time. The table shows
that second divided by the number of writes, so **its column OPS is the throughput**. The JSON also
has the latency, and the messages and CPU time per write.
"""

from collections.abc import Callable

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.aio import AsyncCluster
from raycons.lab.bench.keys.loads import write_round
from raycons.lab.bench.runs import Figures

# Clients, and their connections. Clients that share a connection batch their writes.
LOADS = {"1-client": (1, 1), "64-independent": (64, 64), "64-batching": (64, 1)}
FIGURES = ("operations_per_second", "p50_ms", "p99_ms", "messages_per_commit", "cpu_per_commit_us")
DURATION_S = 4


@pytest.mark.parametrize("load", LOADS)
def test_writes(
    benchmark: BenchmarkFixture, measure: Callable[..., None], cluster: AsyncCluster, load: str
) -> None:
    """Each round begins with a warm-up."""
    clients, connections = LOADS[load]

    async def one_second() -> Figures:
        found = await write_round(
            cluster, clients=clients, connections=connections, seconds=1, value_bytes=64
        )
        figures = {name: found[name] for name in FIGURES if name in found}
        return {"reported_s": found["seconds"] / found["operations"], **figures}

    benchmark.group = f"{load}: time per write; OPS is writes per second"
    measure(one_second, DURATION_S)
