"""Measures how much many waiters, leases or watches slow down the writes of other clients."""

import asyncio
import os
from collections.abc import AsyncIterator, Coroutine, Iterable
from contextlib import asynccontextmanager
from itertools import pairwise
from typing import Any

import msgspec

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import Workload, client_processes
from raycons.lab.bench.harness.workload import ClosedLoopResult
from raycons.lab.bench.options import BackgroundLoad
from raycons.lab.bench.runs import Progress, Spread, spread, write_load

LOCK = "bench/crowd"
POLL_S = 0.2
SETTLE_S = 1.0  # after the crowd is ready


class InterferenceReport(msgspec.Struct, frozen=True, kw_only=True):
    """The speed of writes with a crowd of other clients, measured in turns with and without it.

    A ratio compares a round with the crowd to the mean of the rounds before and after it. Each
    figure is the median of the rounds, with its range.
    """

    crowd: BackgroundLoad
    throughput_ratio: Spread
    p50_ratio: Spread
    writes_per_second: Spread  # with the crowd
    write_p50_ms: Spread
    members: int  # clients in the crowd
    processes: int  # of the crowd
    clients: int  # that write meanwhile
    rounds: int
    seconds: float
    value_bytes: int
    replicas: int
    storage: str
    protocol: str
    transport: str


async def interference_report(
    cluster: AsyncCluster,
    kind: BackgroundLoad,
    *,
    members: int,
    processes: int,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    progress: Progress,
) -> InterferenceReport:
    """Measure writes with and without the crowd."""

    async def write() -> ClosedLoopResult:
        return await write_load(cluster, clients=clients, seconds=seconds, value_bytes=value_bytes)

    alone = [await write()]
    beside = []
    for number in range(rounds):
        async with (
            cluster.lock(LOCK),  # so that no client in the crowd gets it
            client_processes(cluster, WORKLOADS[kind], clients=members, processes=processes),
        ):
            if kind == "waiters":
                await _wait_until_queued(cluster, members)
            await asyncio.sleep(SETTLE_S)
            beside.append(await write())
        await asyncio.sleep(SETTLE_S)
        alone.append(await write())
        progress(number + 1)
    status = await cluster.status()
    return InterferenceReport(
        crowd=kind,
        throughput_ratio=_ratio(
            (one.operations_per_second for one in beside),
            (one.operations_per_second for one in alone),
        ),
        p50_ratio=_ratio(
            (one.percentile_ms(50) for one in beside), (one.percentile_ms(50) for one in alone)
        ),
        writes_per_second=spread([one.operations_per_second for one in beside], digits=0),
        write_p50_ms=spread([one.percentile_ms(50) for one in beside]),
        members=members,
        processes=processes,
        clients=clients,
        rounds=rounds,
        seconds=seconds,
        value_bytes=value_bytes,
        replicas=len(status.voters),
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
    )


def _ratio(beside: Iterable[float], alone: Iterable[float]) -> Spread:
    """Divide each figure by the mean of its neighbours.

    >>> _ratio([9.0], [8.0, 12.0]).median
    0.9
    """
    means = [(before + after) / 2 for before, after in pairwise(alone)]
    return spread([one / mean for one, mean in zip(beside, means, strict=True)])


async def _wait_until_queued(cluster: AsyncCluster, waiters: int) -> None:
    while len(await cluster.lock(LOCK).claimants()) <= waiters:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)


# --- the work of each process in the crowd --------------------------------------------------------


@asynccontextmanager
async def _wait_for_lock(cluster: AsyncCluster, number: int) -> AsyncIterator[list[Any]]:
    async with _run_in_background(cluster.lock(LOCK).acquire() for _ in range(number)):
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
    async with _run_in_background(watch.fetch() for watch in watches):
        yield []


@asynccontextmanager
async def _run_in_background(waits: Iterable[Coroutine[Any, Any, Any]]) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(wait) for wait in waits]
    yield
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


WORKLOADS: dict[BackgroundLoad, Workload] = {
    "waiters": _wait_for_lock,
    "leases": _hold_leases,
    "watches": _watch_keys,
}
