"""Measures how long it takes to acquire and release a lock, and to get that of a killed holder."""

from functools import partial
from time import perf_counter

from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.failover import milliseconds
from raycons.lab.bench.coordination.handover import measure_handovers
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.loads import KEYS, WARM_UP_S, write_operation
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.runs import Figures, Progress, Report, conditions, run_case


async def lock_report(
    cluster: AsyncCluster,
    *,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    kills: int,
    progress: Progress,
) -> Report:
    """Compare uncontended locks with writes, then kill holders one by one."""
    one_round = partial(_round, cluster, clients, value_bytes)
    await one_round(WARM_UP_S)
    result = await run_case(partial(one_round, seconds), rounds, progress)
    took_s = await measure_handovers(cluster, kills) if kills else []
    return {
        **result.spreads(lock_p50_ms=3, lock_p99_ms=3, write_p50_ms=3, write_p99_ms=3, p50_ratio=3),
        # From the kill until the next process has the lock.
        "handover_ms": milliseconds(took_s) if took_s else None,
        "kills": kills,
        "clients": clients,
        "rounds": rounds,
        "seconds": seconds,
        "value_bytes": value_bytes,
        **conditions(await cluster.status()),
    }


async def _round(cluster: AsyncCluster, clients: int, value_bytes: int, seconds: float) -> Figures:
    """In turns, each client writes, and acquires and releases a lock of its own.

    The two alternate because the host's speed changes within seconds.
    """
    writes_s, locks_s = [], []
    write = write_operation(cluster, value_bytes)

    async def both(number: int) -> None:
        begun = perf_counter()
        await write(number)
        written = perf_counter()
        async with cluster.lock(f"bench/{number % max(KEYS, clients)}"):
            pass
        writes_s.append(written - begun)
        locks_s.append(perf_counter() - written)

    await closed_loop(both, clients=clients, seconds=seconds, warm_up_s=0)
    return {
        **{f"lock_p{at}_ms": percentile_ms(locks_s, at) for at in (50, 99)},
        **{f"write_p{at}_ms": percentile_ms(writes_s, at) for at in (50, 99)},
        "p50_ratio": percentile_ms(locks_s, 50) / percentile_ms(writes_s, 50),
    }
