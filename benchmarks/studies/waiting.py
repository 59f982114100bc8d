"""The cost of conditions and timers in a replicated class, on three Raft members on disk.

    python -m benchmarks.studies.waiting             all parts, in about three minutes
    python -m benchmarks.studies.waiting handover    one of them

The program prints each row as text on stderr, and as JSON on stdout.
"""

import asyncio
import contextlib
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from statistics import median, quantiles
from typing import Any, NamedTuple

import raycons
from benchmarks.studies.large_object import copy_of, until
from benchmarks.studies.state_machine import (
    CLIENTS,
    Deployment,
    Figures,
    Measurement,
    Row,
    alternate,
    deployed,
    run_parts,
)
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.suite.records import spread

WORKERS, WAITERS, TIMERS, STEP = 100, 1000, 100_000, 2000
SAMPLES = 200
PLAIN = "a plain call"

lateness_s: list[float] = []  # each member has its own, outside the replicated state


class Sizes(NamedTuple):
    """The options of the command line."""

    rounds: int = 5
    seconds: float = 1.5  # of each load
    idle_seconds: float = 20.0


class Scheduler:
    """The replicated class."""

    def __init__(self) -> None:
        self.tasks: deque[int] = deque()
        self.values: dict[bytes, bytes] = {}

    def put(self, key: bytes, value: bytes) -> None:
        """The plain call."""
        self.values[key] = value

    def submit(self, *tasks: int) -> None:
        """Add tasks."""
        self.tasks += tasks

    @raycons.when(lambda self, worker: self.tasks)
    def claim(self, worker: int) -> int:
        """Each waiter has other arguments, so each needs a check of its own."""
        return self.tasks.popleft()

    def set_timers(self, seconds: float, *arguments: float) -> None:
        """Set one for each argument."""
        for each in arguments:
            raycons.current_call().set_timer(self._ring, seconds, each)

    def _ring(self, due: float) -> None:
        lateness_s.append(time.monotonic() - due)

    @raycons.query
    def lateness(self) -> list[float]:
        """That of all timers so far, on the leader."""
        return lateness_s


async def seconds_of(work: Callable[[], Awaitable[object]]) -> float:
    """How long it takes."""
    began = time.perf_counter()
    await work()
    return time.perf_counter() - began


async def plain_call_ms(deployment: Deployment) -> float:
    """The median of one call at a time."""
    put = partial(deployment.cluster.state_machine().put, b"k", b"v")
    return 1e3 * median([await seconds_of(put) for _ in range(SAMPLES)])


async def leader_status(deployment: Deployment) -> dict[str, Any]:
    """What the leader reports."""
    return await deployment.cluster.client.inspect()


async def until_waiting(deployment: Deployment, count: int) -> None:
    """Wait until the leader has so many waiters."""
    async with asyncio.timeout(60):
        while (await leader_status(deployment))["state_machine"]["waiters"] != count:  # noqa: ASYNC110
            await asyncio.sleep(0.002)


@contextlib.asynccontextmanager
async def working(
    deployment: Deployment, workers: int, connections: int
) -> AsyncIterator[asyncio.Queue[int]]:
    """Workers that keep claiming; the queue gets their tasks."""
    claimed: asyncio.Queue[int] = asyncio.Queue()

    async def work(handles: Sequence[Any], number: int) -> None:
        claim = handles[number % connections].state_machine().claim
        while True:
            claimed.put_nowait(await claim(number))

    async with open_connections(deployment.cluster, connections) as handles:
        tasks = [asyncio.create_task(work(handles, number)) for number in range(workers)]
        try:
            await until_waiting(deployment, workers)
            yield claimed
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
    await until_waiting(deployment, 0)


async def add_timers(deployment: Deployment) -> None:
    """Set timers that are never due, and wait for a snapshot that has them."""
    for first in range(0, TIMERS, STEP):
        await deployment.cluster.state_machine().set_timers(1e6, *range(first, first + STEP))
    last = (await copy_of(deployment, 1)).last_call
    await until(deployment, lambda copy: copy.saved_through >= last and not copy.saving)


async def handover(sizes: Sizes) -> list[Row]:
    """From `submit` until waiting workers have the tasks, which come singly or in a burst."""

    async def submit(claimed: asyncio.Queue[int], count: int) -> float:
        async def hand_over() -> None:
            await deployment.cluster.state_machine().submit(*range(count))
            for _ in range(count):
                await claimed.get()

        await until_waiting(deployment, WORKERS)
        return 1e3 * await seconds_of(hand_over)

    async def revision() -> int:
        """Each call in the log takes one."""
        return (await deployment.cluster.kv().put("revision", b"")) - 1

    async def compare(connections: int, name: str) -> list[Row]:
        single, burst = f"{name}: one task, ms", f"{name}: a burst of {WORKERS} tasks, ms"

        async def ours() -> Figures:
            before = await revision()
            one_ms = median([await submit(claimed, 1) for _ in range(SAMPLES // 4)])
            attempts = (await revision() - before - 1) / (SAMPLES // 4) - 1
            burst_ms = median([await submit(claimed, WORKERS) for _ in range(5)])
            return {single: one_ms, f"{name}: attempts per task": attempts, burst: burst_ms}

        async def plain() -> Figures:
            return dict.fromkeys((single, burst), await plain_call_ms(deployment))

        async with working(deployment, WORKERS, connections) as claimed:
            return await alternate(sizes.rounds, ours, {PLAIN: plain})

    async with deployed(Scheduler) as deployment:
        rows = await compare(1, f"{WORKERS} workers on one connection")
        return rows + await compare(WORKERS, f"{WORKERS} independent workers")


async def neighbors(sizes: Sizes) -> list[Row]:
    """Other calls, and the log of an idle cluster, next to many waiters or timers."""

    async def rate(deployment: Deployment, label: str) -> Figures:
        return {label: (await deployment.load(CLIENTS, 1, sizes.seconds))[0].operations_per_second}

    async def entries(deployment: Deployment) -> int:
        await asyncio.sleep(3)  # for the snapshot of the last calls
        before = (await leader_status(deployment))["commit"]
        await asyncio.sleep(sizes.idle_seconds)
        return int((await leader_status(deployment))["commit"] - before)

    async def compare(what: str) -> list[Row]:
        label = f"{what}: log entries in {sizes.idle_seconds:g} idle seconds"
        own, other = await asyncio.gather(entries(ours), entries(bare))
        rows = [Row(label, spread([own]), "without them", spread([other]))]
        label = f"{what}: other calls per second"
        without: dict[str, Measurement] = {"without them": partial(rate, bare, label)}
        return rows + await alternate(sizes.rounds, partial(rate, ours, label), without)

    async with deployed(Scheduler) as ours, deployed(Scheduler) as bare:
        async with working(ours, WAITERS, 1):
            rows = await compare(f"{WAITERS:,} waiters")
        await add_timers(ours)
        return rows + await compare(f"{TIMERS:,} timers")


async def lateness(sizes: Sizes) -> list[Row]:
    """From the sending of a call plus its timer's delay, until the leader runs the timer."""

    async def measure() -> Figures:
        scheduler = deployment.cluster.state_machine()
        for _ in range(SAMPLES):
            delay_s = random.uniform(0.01, 1.5)
            await scheduler.set_timers(delay_s, time.monotonic() + delay_s)
            await asyncio.sleep(0.005)
        await asyncio.sleep(2)
        late_ms = [1e3 * each for each in (await scheduler.lateness())[-SAMPLES:]]
        return {
            "a timer's lateness, least, ms": min(late_ms),
            "a timer's lateness, median, ms": median(late_ms),
            "a timer's lateness, 99th percentile, ms": quantiles(late_ms, n=100)[98],
        }

    async with deployed(Scheduler) as deployment:
        return await alternate(sizes.rounds, measure, {})


PARTS = {part.__name__: part for part in (handover, neighbors, lateness)}

if __name__ == "__main__":
    run_parts(PARTS, Sizes, __doc__)
