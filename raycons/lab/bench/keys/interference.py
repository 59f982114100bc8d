"""Measures how much many waiters, leases or watches slow down the writes of other clients."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from statistics import fmean
from typing import Any

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import Workload, client_processes
from raycons.lab.bench.harness.workload import in_background
from raycons.lab.bench.keys.loads import write_load
from raycons.lab.bench.options import BackgroundLoad
from raycons.lab.bench.runs import Figures, Progress, Report, conditions, run_cases
from raycons.lab.bench.suite.records import Spread, spread

LOCK = "bench/crowd"
POLL_S = 0.2
SETTLE_S = 1.0  # after the crowd is ready, and after it has left


async def interference_report(
    cluster: AsyncCluster,
    *,
    kind: BackgroundLoad,
    members: int,
    processes: int,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    progress: Progress,
) -> Report:
    """Measure the writes of `clients` with and without a crowd of `members` other clients."""

    async def write(after_s: float = SETTLE_S) -> Figures:
        await asyncio.sleep(after_s)
        load = await write_load(cluster, clients=clients, seconds=seconds, value_bytes=value_bytes)
        return {
            "writes_per_second": load.operations_per_second,
            "write_p50_ms": load.percentile_ms(50),
        }

    async def in_crowd() -> Figures:
        async with (
            cluster.lock(LOCK),  # so that no client in the crowd gets it
            client_processes(cluster, WORKLOADS[kind], clients=members, processes=processes),
        ):
            if kind == "waiters":
                await _wait_until_queued(cluster, members)
            return await write()

    def ratio(figure: str) -> Spread:
        """Divide each round in the crowd by the mean of the rounds before and after it."""
        means = map(fmean, pairwise([first[figure], *alone.values(figure)]))
        return spread([it / mean for it, mean in zip(crowded.values(figure), means, strict=True)])

    first = await write(after_s=0)
    results = await run_cases({"crowded": in_crowd, "alone": write}, rounds, progress)
    crowded, alone = results.values()
    return {
        "crowd": kind,
        "throughput_ratio": ratio("writes_per_second"),
        "p50_ratio": ratio("write_p50_ms"),
        **crowded.spreads(writes_per_second=0, write_p50_ms=3),
        "members": members,
        "processes": processes,
        "clients": clients,
        "rounds": rounds,
        "seconds": seconds,
        "value_bytes": value_bytes,
        **conditions(await cluster.status()),
    }


async def _wait_until_queued(cluster: AsyncCluster, waiters: int) -> None:
    while len(await cluster.lock(LOCK).claimants()) <= waiters:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)


# --- the work of each process in the crowd --------------------------------------------------------


@asynccontextmanager
async def _wait_for_lock(cluster: AsyncCluster, number: int) -> AsyncIterator[list[Any]]:
    async with in_background(*(cluster.lock(LOCK).acquire() for _ in range(number))):
        yield []


@asynccontextmanager
async def _hold_leases(cluster: AsyncCluster, number: int) -> AsyncIterator[list[Any]]:
    leases = [cluster.lease() for _ in range(number)]
    await asyncio.gather(*(lease.begin() for lease in leases))
    yield []  # closing the cluster ends them


@asynccontextmanager
async def _watch_keys(cluster: AsyncCluster, number: int) -> AsyncIterator[list[Any]]:
    """Watch one key with each client, so that no two can share a request."""
    kv = cluster.kv()
    watches = [kv.watch(key=f"bench/crowd/{os.getpid()}/{each}") for each in range(number)]
    await asyncio.gather(*(watch.begin() for watch in watches))
    async with in_background(*(watch.fetch() for watch in watches)):
        yield []


WORKLOADS: dict[BackgroundLoad, Workload] = {
    "waiters": _wait_for_lock,
    "leases": _hold_leases,
    "watches": _watch_keys,
}
