"""Compares a durable actor with the same class as an ordinary Ray actor, in turns."""

import asyncio
import os
import signal
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Any

import numpy as np
import ray

from raycons.aio import AsyncCluster
from raycons.features.durable_actors.handles import durable
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.runs import Figures, Progress, Report, run_blocking_cases
from raycons.lab.bench.suite.records import Result, spread

CONCURRENT_CALLS = 1000


class Counter:
    """The class of both actors."""

    def __init__(self) -> None:
        self.total = 0

    def add(self, amount: int) -> int:
        """Change the only field."""
        self.total += amount
        return self.total

    def look(self) -> int:
        """Change nothing."""
        return self.total

    def pid(self) -> int:
        """The process, to kill it."""
        return os.getpid()


async def actor_report(
    cluster: AsyncCluster, *, rounds: int, calls: int, progress: Progress
) -> Report:
    """Measure both actors in each round; `calls` is the number of calls of each kind."""
    results = await asyncio.to_thread(_alternate, cluster.name, rounds, calls, progress)
    plain, ours = results.values()
    restarts_ms = zip(ours.values("restart_ms"), plain.values("restart_ms"), strict=True)
    return {
        "latency_ratio": ours.ratio(plain, "p50_ms", 2),  # of a lone call
        "read_latency_ratio": ours.ratio(plain, "read_p50_ms", 2),  # of one that changes nothing
        "calls_ratio": ours.ratio(plain, "calls_per_second", 2),  # with many in flight
        # A restart lasts from `kill -9` to the next answer.
        "longer_restart_ms": spread([after - before for after, before in restarts_ms], 0),
        **{
            f"{name}_{figure}": spread(result.values(figure), digits)
            for figure, digits in {"p50_ms": 2, "calls_per_second": 0, "restart_ms": 0}.items()
            for name, result in results.items()
        },
        "rounds": rounds,
        "calls": calls,
    }


def _alternate(cluster: str, rounds: int, calls: int, progress: Progress) -> dict[str, Result]:
    options = {"max_restarts": -1, "max_task_retries": -1, **on_this_node()}
    plain: Any = ray.remote(Counter).options(**options).remote()
    lasting = durable(Counter).options(name="bench", cluster=cluster, **on_this_node()).remote()
    cases = {"plain": partial(_measure, plain, calls), "durable": partial(_measure, lasting, calls)}
    for warm_up in cases.values():
        warm_up()
    results = run_blocking_cases(cases, rounds, progress)
    ray.kill(plain)
    return results


@collector_paused()
def _measure(actor: Any, calls: int) -> Figures:
    writes = _sequential_latency_ms(lambda: actor.add.remote(1), calls)
    reads = _sequential_latency_ms(actor.look.remote, calls)
    begun = perf_counter()
    for _ in range(0, calls, CONCURRENT_CALLS):
        ray.get([actor.add.remote(1) for _ in range(CONCURRENT_CALLS)])
    rate = CONCURRENT_CALLS * len(range(0, calls, CONCURRENT_CALLS)) / (perf_counter() - begun)
    process = ray.get(actor.pid.remote())
    begun = perf_counter()
    os.kill(process, signal.SIGKILL)
    ray.get(actor.look.remote())
    took_ms = (perf_counter() - begun) * 1e3
    return {"p50_ms": writes, "read_p50_ms": reads, "calls_per_second": rate, "restart_ms": took_ms}


def _sequential_latency_ms(call: Callable[[], Any], calls: int) -> float:
    """The median latency in milliseconds, with one call at a time."""
    took = []
    for _ in range(calls):
        begun = perf_counter()
        ray.get(call())
        took.append(perf_counter() - begun)
    return float(np.median(took)) * 1e3
