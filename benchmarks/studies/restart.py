"""The time from killing all members until every watching client of one process sees a new write.

Run it with `pytest -qs benchmarks/studies/restart.py`.
"""

# ruff: noqa: T201 - the results are its output

from __future__ import annotations

import asyncio
import os
import resource
import signal
import time
from collections.abc import Awaitable
from pathlib import Path
from statistics import median
from typing import Literal

import pytest

from raycons import aio

Transport = Literal["tcp", "actor"]

TIMEOUT_S = 120
SETTLE_S = 3
ROUNDS = 3


async def time_restart(cluster: aio.AsyncCluster, served: Awaitable[object]) -> float:
    """Kill all members, write the key, and wait until the watches are `served`."""
    await asyncio.sleep(SETTLE_S)
    pids = [replica.pid for replica in (await cluster.status()).replicas]
    assert all(pids), "a member has not returned"
    began, cpu_s = time.monotonic(), time.process_time()
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    await cluster.kv().put("key", b"after", timeout=TIMEOUT_S)
    await asyncio.wait_for(served, TIMEOUT_S)
    seconds, cpu_s = time.monotonic() - began, time.process_time() - cpu_s
    print(f"  {seconds:.1f} s, with {cpu_s:.1f} s of the clients' CPU time")
    return seconds


async def restart_s(path: Path, transport: Transport, count: int) -> float:
    """Start a cluster with `count` watching clients; returns the median time of a restart."""
    cluster = await aio.start(path.name, path=path, transport=transport, timeout=TIMEOUT_S)
    clients: list[aio.AsyncCluster] = []
    try:
        revision = await cluster.kv().put("key", b"before")
        while len(clients) < count:
            clients += await asyncio.gather(*(aio.connect(path.name) for _ in range(10)))
        watches = [client.kv().watch("key", after=revision) for client in clients]
        await asyncio.gather(*(watch.begin() for watch in watches))
        rounds = [
            await time_restart(cluster, asyncio.gather(*map(anext, watches))) for _ in range(ROUNDS)
        ]
        seconds, spread = median(rounds), f"{min(rounds):.1f} to {max(rounds):.1f}"
        print(f"{transport}, {count} clients: served after {seconds:.1f} s, {spread}")
        return seconds
    finally:
        await asyncio.gather(*(client.close() for client in [cluster, *clients]))
        await aio.stop(path.name, destroy=True)


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("own_ray")
@pytest.mark.parametrize("transport", ["tcp", "actor"])
def test_restart(transport: Transport, tmp_path: Path) -> None:
    """Ten clients, and then a thousand."""
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    few_s = asyncio.run(restart_s(tmp_path / "few", transport, 10))
    many_s = asyncio.run(restart_s(tmp_path / "many", transport, 1000))
    print(f"{transport}: {many_s / few_s:.1f} times as long")
