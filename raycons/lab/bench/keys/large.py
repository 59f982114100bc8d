"""Measures how long one large request delays the writes of another process."""

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import numpy as np

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.errors import BadArgument
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.keys.loads import write_operation
from raycons.lab.bench.runs import Figures, Progress, Report, run_cases
from raycons.runtime.member.clock import boottime

VALUE_BYTES = 64
PUTS_PER_TRANSACTION = 500  # of the transactions that store the keys
LOADERS = 4
TIMEOUT_S = 600.0


class Writer:
    """A Ray actor with the load of `raycons bench write --clients 1`."""

    def __init__(self) -> None:
        self._spans: list[tuple[float, float]] = []
        self._task: asyncio.Task[None] | None = None

    async def begin(self, name: str) -> None:
        """Write until the actor ends."""
        write = write_operation(await aio.connect(name), VALUE_BYTES)

        async def go_on() -> None:
            with collector_paused():
                began = boottime()
                for number in itertools.count():
                    await write(number)
                    self._spans.append((began, ended := boottime()))
                    began = ended

        await write(0)
        self._task = asyncio.create_task(go_on())

    async def latencies_s(self, first: float, last: float) -> list[float]:
        """Those of the writes that overlap this time, as soon as all of them have ended."""
        assert self._task is not None
        while not self._spans or self._spans[-1][0] < last:
            if (await asyncio.wait([self._task], timeout=0.01))[0]:
                self._task.result()  # raises the error of a write
        spans, self._spans = self._spans, []
        return [end - began for began, end in spans if end > first and began < last]


async def large_report(
    cluster: AsyncCluster, *, keys: int, puts: int, progress: Progress
) -> list[Report]:
    """Store so many keys, and measure each request; they are deleted again."""
    kv, prefix, firsts = cluster.kv(), "k/", iter(range(0, keys, PUTS_PER_TRANSACTION))
    for taken in (prefix, "t/"):  # with longer keys, the transaction would exceed its limit
        if await kv.range(prefix=taken, limit=1, counted=False):
            raise BadArgument(
                f"the cluster has keys under {taken!r}, which this benchmark would delete"
            )

    def transaction(prefix: str, numbers: range) -> Any:
        return kv.txn().then(*(kv.op.put(f"{prefix}{number}", b"v") for number in numbers))

    async def load() -> None:
        for first in firsts:
            await transaction(
                prefix, range(first, min(first + PUTS_PER_TRANSACTION, keys))
            ).commit()

    async def pages() -> None:
        for _ in range(100):
            await kv.range(prefix=prefix, limit=10, counted=False)

    async def count() -> None:
        await kv.range(prefix=prefix, limit=1, timeout=TIMEOUT_S)

    await asyncio.gather(*(load() for _ in range(LOADERS)))
    long = transaction("t/", range(puts))
    # With the seconds afterwards in which members still work for it.
    requests: dict[str, tuple[Callable[[], Awaitable[object]], float]] = {
        "nothing": (lambda: asyncio.sleep(0), 3 * keys / 1e6),
        "100 pages of ten keys": (pages, 0.0),
        f"a count of {keys:,} keys": (count, 0.0),
        f"a transaction of {puts:,} puts": (lambda: long.commit(timeout=TIMEOUT_S), puts / 1e4),
        f"delete_range of {keys:,} keys": (lambda: kv.delete_range(prefix=prefix), 2 * keys / 1e6),
    }
    async with contextlib.AsyncExitStack() as after:
        after.push_async_callback(kv.delete_range, prefix="t/")
        pool = after.enter_context(ProcessPool(Writer))
        pool.use_local_actors(1)
        await pool.call("begin", cluster.name)
        cases = {name: partial(_measure, cluster, pool, *it) for name, it in requests.items()}
        results = await run_cases(cases, 1, progress)
    return [{"request": name, **result.rounds[0].figures} for name, result in results.items()]


async def _measure(
    cluster: AsyncCluster,
    writer: ProcessPool,
    request: Callable[[], Awaitable[object]],
    after_s: float,
) -> Figures:
    """Measure the writes that overlap a request, or the members' work for it afterwards."""
    with collector_paused():
        term, began = (await cluster.status()).term, boottime()
        await request()
        took_s = boottime() - began
    await asyncio.sleep(after_s)
    [latencies_s] = await writer.call("latencies_s", began, boottime())
    times_ms = (1e3 * np.percentile(latencies_s, [50, 99, 100])).round(1).tolist()
    status = await cluster.status()
    return {
        "seconds": round(took_s, 2),
        **dict(zip(("p50_ms", "p99_ms", "max_ms"), times_ms, strict=True)),
        "elections": status.term - term,
        "member_mib": max(each.resident_bytes for each in status.replicas) >> 20,
    }
