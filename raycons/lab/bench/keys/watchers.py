"""Measures how soon a change reaches all watchers of its key."""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import client_processes
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.runs import Figures, Progress, Report, conditions, run_case
from raycons.runtime.member.clock import boottime

KEY = "bench/watched"
PAUSE_S = 0.1  # between two changes, so that the watchers are idle again
WARM_UP = 3  # changes that are not measured

_TIME = struct.Struct("<d")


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
) -> Report:
    """Measure the times from just before a put until a watcher has the change."""

    async def one_round() -> Figures:
        deliveries_s, writes_s = await measure_deliveries(cluster, watchers, processes, changes)
        return {
            **{f"p{at}_ms": percentile_ms(deliveries_s, at) for at in (50, 99)},
            # Until the last watcher has a change: the median over the changes.
            "last_ms": percentile_ms(deliveries_s.max(axis=0), 50),
            **{f"write_p{at}_ms": percentile_ms(writes_s, at) for at in (50, 99)},
        }

    result = await run_case(one_round, rounds, progress)
    return {
        **result.spreads(p50_ms=3, p99_ms=3, last_ms=3, write_p50_ms=3, write_p99_ms=3),
        "watchers": watchers,
        "processes": processes,
        "rounds": rounds,
        "changes": changes,  # in each round
        **conditions(await cluster.status()),
    }


async def measure_deliveries(
    cluster: AsyncCluster, watchers: int, processes: int, changes: int
) -> DeliveryTimes:
    """Change one key repeatedly while many clients watch it."""
    kv = cluster.kv()
    writes_s = []
    async with client_processes(cluster, _watch, clients=watchers, processes=processes) as arrivals:
        with collector_paused():
            for _ in range(WARM_UP + changes):
                await asyncio.sleep(PAUSE_S)
                begun = boottime()
                await kv.put(KEY, _TIME.pack(begun))
                writes_s.append(boottime() - begun)
        await kv.put(KEY, b"")
    return DeliveryTimes(np.array(arrivals)[:, WARM_UP:], np.array(writes_s[WARM_UP:]))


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
