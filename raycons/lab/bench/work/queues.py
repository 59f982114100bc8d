"""Measures how many items a second a queue passes on: put, taken, and reported as done."""

import asyncio
import contextlib
from time import perf_counter

import raycons
from raycons.aio import AsyncCluster
from raycons.errors import QueueEmpty
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.runs import Figures, Progress, Report, run_case

QUEUE = "bench"
IDLE_S = 2.0  # after which a worker without items ends
POLL_S = 0.005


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
) -> Report:
    """Put items while `workers` processes take them, `batch` at a time."""
    queue = cluster.queue(QUEUE, codec="bytes")

    async def pass_items() -> float:
        with collector_paused():
            begun = perf_counter()
            await queue.put_all(bytes(value_bytes) for _ in range(items))
            while left := sum((await queue.length())[1:]):
                # A poll costs as much as a worker's request, so poll rarely until near the end.
                share = min(left / max(items - left, 1) / 2, 0.5)
                await asyncio.sleep(max(POLL_S, (perf_counter() - begun) * share))
            return items / (perf_counter() - begun)

    async def one_round() -> Figures:
        taken, rate = await asyncio.gather(pool.call("work", batch), pass_items())
        if sum(taken) != items:  # an item that two workers took counts twice
            raise AssertionError(f"{items} items were put, and {sum(taken)} taken")
        return {"items_per_second": rate}

    with ProcessPool(Worker, cluster.name) as pool:
        pool.use_local_actors(workers)
        await one_round()  # a warm-up
        result = await run_case(one_round, rounds, progress)
    return {
        **result.spreads(items_per_second=0),
        "workers": workers,
        "batch": batch,
        "items": items,  # in each round
        "value_bytes": value_bytes,
        "rounds": rounds,
    }
