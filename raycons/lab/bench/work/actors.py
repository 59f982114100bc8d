"""Compares a durable actor with the same class as an ordinary Ray actor, in turns."""

import os
import signal
from collections.abc import Callable
from time import perf_counter
from typing import Any, NamedTuple

import msgspec
import numpy as np
import ray

from raycons.features.durable_actors.handles import durable
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.runs import Progress, Spread, spread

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


class ActorReport(msgspec.Struct, frozen=True, kw_only=True):
    """Each figure is the median of the rounds, with its range."""

    latency_ratio: Spread  # of a lone call, to the plain actor's in the same round
    read_latency_ratio: Spread  # of a lone call that changes nothing
    calls_ratio: Spread  # of the calls a second, with many in flight
    longer_restart_ms: Spread  # from `kill -9` to the next answer, minus the plain actor's time
    plain_p50_ms: Spread
    durable_p50_ms: Spread
    plain_calls_per_second: Spread
    durable_calls_per_second: Spread
    plain_restart_ms: Spread
    durable_restart_ms: Spread
    rounds: int
    calls: int


class _Round(NamedTuple):
    """What one round measured of one actor."""

    p50_ms: float
    read_p50_ms: float
    calls_per_second: float
    restart_ms: float


def actor_report(cluster: str, *, rounds: int, calls: int, progress: Progress) -> ActorReport:
    """Measure both actors in each round; `calls` is the number of calls of each kind."""
    options = {"max_restarts": -1, "max_task_retries": -1, **on_this_node()}
    plain: Any = ray.remote(Counter).options(**options).remote()
    lasting: Any = (
        durable(Counter).options(name="bench", cluster=cluster, **on_this_node()).remote()
    )
    _measure(plain, calls)
    _measure(lasting, calls)
    taken = []
    for number in range(rounds):
        taken.append((_measure(plain, calls), _measure(lasting, calls)))
        progress(number + 1)
    ray.kill(plain)

    def figure(of: Callable[[_Round, _Round], float], digits: int = 2) -> Spread:
        return spread([of(*both) for both in taken], digits)

    return ActorReport(
        latency_ratio=figure(lambda a, b: b.p50_ms / a.p50_ms),
        read_latency_ratio=figure(lambda a, b: b.read_p50_ms / a.read_p50_ms),
        calls_ratio=figure(lambda a, b: b.calls_per_second / a.calls_per_second),
        longer_restart_ms=figure(lambda a, b: b.restart_ms - a.restart_ms, 0),
        plain_p50_ms=figure(lambda a, _: a.p50_ms),
        durable_p50_ms=figure(lambda _, b: b.p50_ms),
        plain_calls_per_second=figure(lambda a, _: a.calls_per_second, 0),
        durable_calls_per_second=figure(lambda _, b: b.calls_per_second, 0),
        plain_restart_ms=figure(lambda a, _: a.restart_ms, 0),
        durable_restart_ms=figure(lambda _, b: b.restart_ms, 0),
        rounds=rounds,
        calls=calls,
    )


@collector_paused()
def _measure(actor: Any, calls: int) -> _Round:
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
    return _Round(writes, reads, rate, (perf_counter() - begun) * 1e3)


def _sequential_latency_ms(call: Callable[[], Any], calls: int) -> float:
    """The median latency in milliseconds, with one call at a time."""
    took = []
    for _ in range(calls):
        begun = perf_counter()
        ray.get(call())
        took.append(perf_counter() - begun)
    return float(np.median(took)) * 1e3
