"""Measures how long it takes to acquire and release a lock, and to get that of a killed holder."""

from time import perf_counter
from typing import NamedTuple

import msgspec
import numpy as np

from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.failover import Milliseconds, milliseconds
from raycons.lab.bench.coordination.handover import measure_handovers
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.reading import KEYS, WARM_UP_S
from raycons.lab.bench.runs import Progress, Spread, spread, write_operation


class LockReport(msgspec.Struct, frozen=True, kw_only=True):
    """Uncontended locks compared with writes, and handovers after `kill -9`."""

    # To acquire and release a lock. Each figure is the median of the rounds, with its range.
    lock_p50_ms: Spread
    lock_p99_ms: Spread
    write_p50_ms: Spread
    write_p99_ms: Spread
    p50_ratio: Spread  # the locks' median latency divided by that of the writes in the same round
    handover_ms: Milliseconds | None  # from the kill until the next process has the lock
    kills: int
    clients: int
    rounds: int
    seconds: float  # of each round
    value_bytes: int  # of the writes
    replicas: int
    storage: str
    protocol: str
    transport: str


class _Round(NamedTuple):
    """The latencies of one round."""

    writes_s: list[float]
    locks_s: list[float]


async def lock_report(
    cluster: AsyncCluster,
    *,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    kills: int,
    progress: Progress,
) -> LockReport:
    """Compare locks with writes, then kill holders one by one."""
    await _round(cluster, clients, WARM_UP_S, value_bytes)
    taken = []
    for number in range(rounds):
        taken.append(await _round(cluster, clients, seconds, value_bytes))
        progress(number + 1)
    took_s = await measure_handovers(cluster, kills) if kills else []
    status = await cluster.status()
    writes_s, locks_s = zip(*taken, strict=True)
    return LockReport(
        lock_p50_ms=_percentile(locks_s, 50),
        lock_p99_ms=_percentile(locks_s, 99),
        write_p50_ms=_percentile(writes_s, 50),
        write_p99_ms=_percentile(writes_s, 99),
        p50_ratio=spread(
            [float(np.median(one.locks_s) / np.median(one.writes_s)) for one in taken]
        ),
        handover_ms=milliseconds(took_s) if took_s else None,
        kills=kills,
        clients=clients,
        rounds=rounds,
        seconds=seconds,
        value_bytes=value_bytes,
        replicas=len(status.voters),
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
    )


async def _round(cluster: AsyncCluster, clients: int, seconds: float, value_bytes: int) -> _Round:
    """In turns, each client writes, and acquires and releases a lock of its own.

    The two alternate because the host's speed changes within seconds.
    """
    taken = _Round([], [])
    write = write_operation(cluster, value_bytes)

    async def both(number: int) -> None:
        begun = perf_counter()
        await write(number)
        written = perf_counter()
        async with cluster.lock(f"bench/{number % max(KEYS, clients)}"):
            pass
        taken.writes_s.append(written - begun)
        taken.locks_s.append(perf_counter() - written)

    await closed_loop(both, clients=clients, seconds=seconds, warm_up_s=0)
    return taken


def _percentile(rounds: tuple[list[float], ...], percent: float) -> Spread:
    return spread([float(np.percentile(latencies_s, percent)) * 1e3 for latencies_s in rounds])
