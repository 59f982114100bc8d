"""The cluster of `raycons demo --dashboard`: a little of every kind of work, some of it stuck."""

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import raycons
from raycons import aio
from raycons.aio import AsyncCluster
from raycons.errors import RayconsError

NAME = "demo"
DOCUMENTS = 10_000
ENDLESS = "reports/00003.pdf"  # the straggler
WRITES_PER_S = 100


@contextlib.asynccontextmanager
async def working(root: Path) -> AsyncIterator[AsyncCluster]:
    """Start the cluster with its data in `root`, and keep it at work until the context ends."""
    cluster = await aio.start(NAME, path=root, fault_injection=True)
    tasks = []
    try:
        await _begin(cluster)
        programs = _order, _send_mail, _send_mail, _reindex, _reindex, _call_api, _write
        tasks = [asyncio.create_task(_repeat(program, cluster)) for program in programs]
        yield cluster
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await cluster.close()
        with contextlib.suppress(RayconsError):  # Ray ends next, and the data is temporary
            await aio.stop(NAME, destroy=True, path=root, timeout=20)


def embed(path: str) -> dict[str, int]:
    """A unit of the batch. Its failures are random, so that a retry mends most of them."""
    time.sleep(3600 if path == ENDLESS else random.lognormvariate(-1.2, 0.5))
    if random.random() < 0.03:
        raise raycons.RetryAfter(2)  # the model's server is busy
    if random.random() < 0.09:
        raise ValueError(f"page {random.randint(1, 40)} of {path!r} has no text")
    if random.random() < 0.03:
        raise ConnectionError("the model's server closed the connection")
    return {"pages": random.randint(1, 40), "vectors": random.randint(40, 900)}


class Budget:
    """The durable actor."""

    def __init__(self) -> None:
        self.left = 100


async def _begin(cluster: AsyncCluster) -> None:
    async for _ in await cluster.map("squares", lambda n: n * n, range(5000), bar=False):
        pass  # so that its burst is over before the charts begin
    paths = [f"reports/{number:05}.pdf" for number in range(DOCUMENTS)]
    await cluster.map("embed", embed, paths, key=str, attempts=2, parallel=1, concurrency=12)
    await cluster.queue("thumbnails").put_all(f"photos/{number}.jpg" for number in range(240))
    await cluster.queue("mail").every(30, {"to": "team@example.org"}, name="digest")
    await cluster.queue("reports").every("0 3 * * *", "sales", name="nightly", zone="Europe/Berlin")
    await cluster.kv("json").put("settings/model", {"name": "minilm", "batch_size": 32})
    budget: Any = raycons.durable(Budget)
    await asyncio.to_thread(budget.options(name="budget", cluster=NAME, num_cpus=0).remote)


async def _repeat(
    program: Callable[[AsyncCluster], Awaitable[None]], cluster: AsyncCluster
) -> None:
    while True:
        try:
            await program(cluster)
        except RayconsError:  # the user has broken the cluster, which is what it is for
            await asyncio.sleep(1)


async def _order(cluster: AsyncCluster) -> None:
    mail = cluster.queue("mail")
    for number in itertools.count():
        domain = "example,org" if number % 400 == 7 else "example.org"
        await mail.put({"to": f"user{number}@{domain}", "subject": "Your order"})
        await asyncio.sleep(random.expovariate(10))


async def _send_mail(cluster: AsyncCluster) -> None:
    with contextlib.suppress(ValueError):  # the item keeps the error
        async with await cluster.queue("mail", attempts=3).take() as item:
            await asyncio.sleep(random.uniform(0.05, 0.25))
            if "," in item.value["to"]:
                raise ValueError(f"{item.value['to']!r} is not an address")


async def _reindex(cluster: AsyncCluster) -> None:
    async with cluster.lock("reindex"):
        await asyncio.sleep(8)


async def _call_api(cluster: AsyncCluster) -> None:
    await cluster.limiter("api", 60, per=10).take()
    await asyncio.sleep(random.expovariate(4))


async def _write(cluster: AsyncCluster) -> None:
    kv, count = cluster.kv(), random.randint(5, 15)
    keys = (f"sessions/{random.randrange(300):03}" for _ in range(count))
    await asyncio.gather(*(kv.put(key, b"active", ttl=60) for key in keys))
    await asyncio.sleep(10 / WRITES_PER_S)
