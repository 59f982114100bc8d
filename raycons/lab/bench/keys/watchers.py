"""Measures how soon a change reaches all watchers of its key."""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import msgspec
import numpy as np
import numpy.typing as npt

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import client_processes
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.runs import Progress, Spread, spread
from raycons.runtime.member.clock import boottime

KEY = "bench/watched"
PAUSE_S = 0.1  # between two changes, so that the watchers are idle again
WARM_UP = 3  # changes that are not measured

_TIME = struct.Struct("<d")


class WatchReport(msgspec.Struct, frozen=True, kw_only=True):
    """The times from just before a put until a watcher has the change.

    Each figure is the median of the rounds, with its range.
    """

    p50_ms: Spread
    p99_ms: Spread
    last_ms: Spread  # until the last watcher has the change: the median over a round's changes
    write_p50_ms: Spread  # until the answer to the put
    write_p99_ms: Spread
    watchers: int
    processes: int
    rounds: int
    changes: int  # in each round
    replicas: int
    storage: str
    protocol: str
    transport: str


class DeliveryTimes(NamedTuple):
    """Times from just before each put."""

    deliveries_s: npt.NDArray[np.float64]  # shape (watchers, changes)
    writes_s: npt.NDArray[np.float64]  # shape (changes,), until the put was answered


async def watch_report(
    cluster: AsyncCluster,
    *,
    watchers: int,
    processes: int,
    rounds: int,
    changes: int,
    progress: Progress,
) -> WatchReport:
    """Measure several rounds, and summarize them."""
    taken = await measure_deliveries(
        cluster,
        watchers=watchers,
        processes=processes,
        changes=rounds * changes,
        progress=lambda done: progress(done // changes),
    )
    deliveries_s = taken.deliveries_s.reshape(watchers, rounds, changes)
    writes_s = taken.writes_s.reshape(rounds, changes)
    status = await cluster.status()
    return WatchReport(
        p50_ms=_milliseconds(np.percentile(deliveries_s, 50, axis=(0, 2))),
        p99_ms=_milliseconds(np.percentile(deliveries_s, 99, axis=(0, 2))),
        last_ms=_milliseconds(np.median(deliveries_s.max(axis=0), axis=1)),
        write_p50_ms=_milliseconds(np.percentile(writes_s, 50, axis=1)),
        write_p99_ms=_milliseconds(np.percentile(writes_s, 99, axis=1)),
        watchers=watchers,
        processes=processes,
        rounds=rounds,
        changes=changes,
        replicas=len(status.voters),
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
    )


async def measure_deliveries(
    cluster: AsyncCluster,
    *,
    watchers: int,
    processes: int,
    changes: int,
    progress: Progress = lambda done: None,
) -> DeliveryTimes:
    """Change one key repeatedly while many clients watch it."""
    kv = cluster.kv()
    writes_s = []
    async with client_processes(cluster, _watch, clients=watchers, processes=processes) as arrivals:
        with collector_paused():
            for number in range(WARM_UP + changes):
                await asyncio.sleep(PAUSE_S)
                begun = boottime()
                await kv.put(KEY, _TIME.pack(begun))
                writes_s.append(boottime() - begun)
                progress(max(0, number + 1 - WARM_UP))
        await kv.put(KEY, b"")
    return DeliveryTimes(np.array(arrivals)[:, WARM_UP:], np.array(writes_s[WARM_UP:]))


def _milliseconds(seconds: npt.NDArray[np.float64]) -> Spread:
    return spread([float(each) * 1e3 for each in seconds])


@asynccontextmanager
async def _watch(cluster: AsyncCluster, watchers: int) -> AsyncIterator[list[list[float]]]:
    """Run this many watches; yields a list of delivery times for each of them."""
    results: list[list[float]] = []
    watches = [cluster.kv().watch(key=KEY) for _ in range(watchers)]

    async def follow(number: int) -> None:
        took_s: list[float] = []
        async for change in watches[number]:
            now = boottime()
            if not change.value:
                break
            took_s.append(now - _TIME.unpack(change.value)[0])
        results.append(took_s)

    await asyncio.gather(*(watch.begin() for watch in watches))
    async with asyncio.TaskGroup() as group:
        for number in range(watchers):
            group.create_task(follow(number))
        yield results
