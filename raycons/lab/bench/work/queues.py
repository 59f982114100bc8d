"""Measures how many items a second a queue passes on: put, taken, and reported as done."""

import asyncio
import contextlib
from time import perf_counter
from typing import Any

import msgspec
import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.errors import QueueEmpty
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.runs import Progress, Spread, spread

QUEUE = "bench"
IDLE_S = 2.0  # after which a worker without items ends
POLL_S = 0.005


class QueueReport(msgspec.Struct, frozen=True, kw_only=True):
    """The median of the rounds, with its range."""

    items_per_second: Spread
    workers: int
    batch: int  # how many items a worker takes at once
    items: int  # in each round
    value_bytes: int
    rounds: int


class Worker:
    """A process that takes items, and reports them as done at once."""

    def __init__(self, cluster: str) -> None:
        self._queue = raycons.connect(cluster).queue(QUEUE, codec="bytes")

    def work(self, batch: int) -> int:
        """Take items until there are none; returns their number."""
        if batch == 1:
            return self._queue.work(lambda value: None, timeout=IDLE_S)
        done = 0
        with contextlib.suppress(QueueEmpty):
            items = self._queue.take_many(batch, timeout=IDLE_S)
            while True:
                done += len([item.value for item in items])
                items = items.next(timeout=IDLE_S)
        return done


async def queue_report(
    cluster: AsyncCluster,
    *,
    workers: int,
    batch: int,
    items: int,
    value_bytes: int,
    rounds: int,
    progress: Progress,
) -> QueueReport:
    """Put items while `workers` processes take them."""
    kind: Any = ray.remote(**on_this_node())(Worker)
    processes = [kind.remote(cluster.name) for _ in range(workers)]
    queue = cluster.queue(QUEUE, codec="bytes")
    rates = []
    for number in range(rounds + 1):
        working = [each.work.remote(batch) for each in processes]
        with collector_paused():
            begun = perf_counter()
            await queue.put_all(bytes(value_bytes) for _ in range(items))
            while left := sum((await queue.length())[1:]):
                # A poll costs as much as a worker's request, so poll rarely until near the end.
                spent_s = perf_counter() - begun
                await asyncio.sleep(
                    max(POLL_S, spent_s * min(left / max(items - left, 1) / 2, 0.5))
                )
            rates.append(items / (perf_counter() - begun))
        taken = sum([await each for each in working])
        if taken != items:  # an item that two workers took counts twice
            raise AssertionError(f"{items} items were put, and {taken} taken")
        progress(number)
    for each in processes:
        ray.kill(each)
    return QueueReport(
        items_per_second=spread(rates[1:], 0),  # the first round warms up
        workers=workers,
        batch=batch,
        items=items,
        value_bytes=value_bytes,
        rounds=rounds,
    )
