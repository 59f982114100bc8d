"""Reads at a chosen level, by clients in one process or in several."""

import asyncio
import time
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Literal, NamedTuple

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import client_processes
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop, closed_loop_result

KEYS = 1000  # the number of keys, which the load uses in turn
WARM_UP_S = 0.5

LevelName = Literal["linearizable", "session", "stale"]


class ReadFreshness(NamedTuple):
    """How recent the results must be, as for `kv.get`."""

    level: LevelName = "linearizable"
    max_lag_s: float | None = None

    def __str__(self) -> str:
        return self.level if self.max_lag_s is None else f"max_lag={self.max_lag_s:g}"


def read_operation(
    cluster: AsyncCluster, fresh: ReadFreshness
) -> Callable[[int], Awaitable[object]]:
    """An operation that gets one of the load's keys."""
    kv = cluster.kv()
    keys = [b"bench/%d" % number for number in range(KEYS)]
    level, max_lag_s = fresh

    def read(number: int) -> Awaitable[object]:
        return kv.get(keys[number % KEYS], level=level, max_lag=max_lag_s)

    return read


async def read_load(
    cluster: AsyncCluster,
    *,
    clients: int,
    seconds: float,
    value_bytes: int,
    fresh: ReadFreshness = ReadFreshness(),  # noqa: B008 - it is immutable
    processes: int = 1,
) -> ClosedLoopResult:
    """Gets of keys that exist, by `clients` in this process, or spread over several."""
    kv = cluster.kv()
    for number in range(KEYS):
        await kv.put(b"bench/%d" % number, b"x" * value_bytes)
    if processes == 1:
        read = read_operation(cluster, fresh)
        return await closed_loop(read, clients=clients, seconds=seconds, warm_up_s=WARM_UP_S)
    part = partial(_read, fresh=fresh)
    async with client_processes(cluster, part, clients=clients, processes=processes) as parts:
        await asyncio.sleep(WARM_UP_S)
        begin = time.monotonic()
        await asyncio.sleep(seconds)
        end = time.monotonic()
    return closed_loop_result(parts, begin, end)


@asynccontextmanager
async def _read(
    cluster: AsyncCluster, clients: int, *, fresh: ReadFreshness
) -> AsyncIterator[list[Any]]:
    """Read until the context ends; then the list has each client's timeline."""
    read = read_operation(cluster, fresh)
    timelines = [array("d") for _ in range(clients)]
    going = True

    async def client(number: int, timeline: array[float]) -> None:
        timeline.append(time.monotonic())
        while going:
            await read(number)
            number += clients
            timeline.append(time.monotonic())

    await read(0)
    async with asyncio.TaskGroup() as group:
        for number, timeline in enumerate(timelines):
            group.create_task(client(number, timeline))
        yield timelines
        going = False
