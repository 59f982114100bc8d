"""Writes, and reads at a chosen level, by clients in one process or in several."""

import asyncio
import time
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Literal, NamedTuple

from msgspec.structs import asdict

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.client_processes import client_processes
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import COSTS, costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import (
    ClosedLoopResult,
    closed_loop,
    closed_loop_result,
    summarize,
)
from raycons.lab.bench.runs import Figures, Report, conditions, run_case
from raycons.lab.bench.suite.records import Result

KEYS = 1000  # the number of keys, which the load uses in turn
WARM_UP_S = 0.5

LevelName = Literal["linearizable", "session", "stale"]


class ReadFreshness(NamedTuple):
    """How recent the results must be, as for `kv.get`."""

    level: LevelName = "linearizable"
    max_lag_s: float | None = None

    def __str__(self) -> str:
        return self.level if self.max_lag_s is None else f"max_lag={self.max_lag_s:g}"


def write_operation(cluster: AsyncCluster, value_bytes: int) -> Callable[[int], Awaitable[object]]:
    """An operation that puts one of the load's keys."""
    kv = cluster.kv()
    value = b"x" * value_bytes
    keys = [b"bench/%d" % number for number in range(KEYS)]

    def write(number: int) -> Awaitable[object]:
        return kv.put(keys[number % KEYS], value)

    return write


async def write_load(
    *connections: AsyncCluster, clients: int, seconds: float, value_bytes: int
) -> ClosedLoopResult:
    """Durable puts."""
    writes = [write_operation(each, value_bytes) for each in connections]
    return await closed_loop(*writes, clients=clients, seconds=seconds, warm_up_s=WARM_UP_S)


async def write_round(
    cluster: AsyncCluster, *, clients: int, seconds: float, value_bytes: int, connections: int = 1
) -> Figures:
    """Measure durable puts, and what each costs the members."""
    async with open_connections(cluster, min(connections, clients)) as handles:
        before = await read_usage(cluster)
        load = await write_load(*handles, clients=clients, seconds=seconds, value_bytes=value_bytes)
        costs = costs_per_commit(before, await read_usage(cluster), load.total_answers)
    return {**asdict(summarize(load)), "connections": len(handles), **costs}


async def write_report(cluster: AsyncCluster, **load: Any) -> Report:
    """One `write_round`."""
    result = await run_case(partial(write_round, cluster, **load))
    return await _report(cluster, "write", result, load["value_bytes"])


async def read_report(
    cluster: AsyncCluster, *, level: LevelName, max_lag: float | None, processes: int, **load: Any
) -> Report:
    """One round of `read_load`."""
    fresh = ReadFreshness(level, max_lag)

    async def one_round() -> Figures:
        measured = await read_load(cluster, fresh=fresh, processes=processes, **load)
        return {**asdict(summarize(measured)), "connections": processes}

    report = await _report(cluster, "read", await run_case(one_round), load["value_bytes"])
    return report | {"level": str(fresh), "processes": processes}


async def _report(cluster: AsyncCluster, operation: str, result: Result, size: int) -> Report:
    figures, roles = result.rounds[0].figures, cluster.cluster_spec.settings.roles
    first = "operations_per_second", "p50_ms", "p99_ms", "clients", "connections"
    return {
        "operation": operation,
        **{name: figures[name] for name in first},
        **conditions(await cluster.status()),
        **({"replicas": roles.replicas} if roles else {}),
        "value_bytes": size,
        "operations": figures["operations"],
        "seconds": figures["seconds"],
        "roles": roles,  # separate roles of MultiPaxos
        "level": None,  # of reads
        "processes": 1,  # of the clients
        **{name: figures.get(name) for name in COSTS},  # None if unknown
    }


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
