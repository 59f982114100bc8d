"""How fast the dashboard answers in a large cluster, and what open pages cost the writers.

The dashboard runs as its command does, in a process of its own. A page is a request every second;
browsers are left out, because they usually run on other hosts.
"""

import asyncio
import contextlib
import itertools
import math
import os
import statistics
import time
from collections.abc import AsyncIterator

import aiohttp
import psutil

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.workload import summarize
from raycons.lab.bench.keys.loads import write_load
from raycons.lab.bench.runs import Figures, Progress, Report, run_case
from raycons.runtime.cluster.ray_connection.heads import joined_head
from raycons.runtime.system.python import PYTHON, with_path
from raycons.util.error_groups import group_id

NAME = "bench-dashboard"  # begins the names of all that it stores
VIEWS = (
    "", "consensus", "batches", f"batch?name={NAME}", "queues", f"queue?name={NAME}-0",
    f"keys?prefix={NAME}", "locks", "limits", "schedules", "actors", "transactions",
)  # fmt: skip
COMMON, RARE = "ValueError: unit 7 fails", "TimeoutError: unit 7 gets no answer"
PAGES = 10
CLIENTS = 64
LOOKS = 5  # at each view
AT_ONCE = 1000  # puts
ROWS = 60  # of schedules, locks and limits: more than a page


def _unit(number: int) -> None:
    if number % 50_000 == 7:
        raise TimeoutError(f"unit {number} gets no answer")
    if number % 10 == 7:
        raise ValueError(f"unit {number} fails")


def _views_of_units(units: int) -> dict[str, str]:
    """The views that are timed besides `VIEWS`, by the names in the report."""
    failures = f"failures?name={NAME}&group="
    views = {
        "unit": f"unit?name={NAME}&number={units // 2}",
        "failed unit": f"unit?name={NAME}&number={units // 10 * 10 - 3}",
        "rare failures": failures + group_id(RARE),
    }
    if units >= 20:  # else no unit has the common error
        views["common failures"] = f"{failures}{group_id(COMMON)}&after={units // 2}"
    return views


async def dashboard_report(
    cluster: AsyncCluster, *, units: int, seconds: float, rounds: int, progress: Progress
) -> Report:
    """Fill the cluster with as many units and keys, half as many items, and their queues.

    A tenth of the units fail.
    """
    items, queues = units // 2, max(1, units // 500)
    failed = await _fill(cluster, units, items, queues)
    orders = itertools.cycle(((PAGES, 0), (0, PAGES)))
    async with (
        _locks_held(cluster),
        _dashboard(cluster.name) as (url, process),
        aiohttp.ClientSession() as session,
    ):

        async def get(view: str) -> float:
            began = time.perf_counter()
            async with session.get(url + view) as answer:
                await answer.read()
            if not answer.ok:
                raise ClusterError(f"the dashboard returned status {answer.status} for {view!r}")
            return time.perf_counter() - began

        async def page(number: int) -> None:
            await asyncio.sleep(number / PAGES)
            while True:
                took_s = await get(VIEWS[number])
                await asyncio.sleep(1.0 - took_s)

        async def writes(pages: int) -> Figures:
            began, used_s = time.perf_counter(), sum(process.cpu_times()[:2])
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(page(number)) for number in range(pages)]
                load = await write_load(cluster, clients=CLIENTS, seconds=seconds, value_bytes=64)
                for task in tasks:
                    task.cancel()
            used_s = sum(process.cpu_times()[:2]) - used_s
            return {
                f"rate {pages}": summarize(load).operations_per_second,
                f"core {pages}": used_s / (time.perf_counter() - began),
            }

        async def one_round() -> Figures:
            first, second = next(orders)
            return {**await writes(first), **await writes(second)}

        await get("")  # connects to the cluster
        times = []
        views = {view.partition("?")[0] or "overview": view for view in VIEWS}
        with collector_paused():
            for _ in range(LOOKS):
                for name, view in (views | _views_of_units(units)).items():
                    times.append((await get(view), name))
                    await asyncio.sleep(0.1)  # so that no look finds the reading of the last one
            key_search_s = await _until_found(session, f"{url}unit?name={NAME}&key={units - 1}")
        result = await run_case(one_round, rounds, progress)
    logs = [math.log(it.figures[f"rate {PAGES}"] / it.figures["rate 0"]) for it in result.rounds]
    return {
        "units": units,
        "failed": failed,
        "items": items,
        "queues": queues,
        "keys": units,
        "slowest_view": max(times)[1],
        "slowest_ms": round(1e3 * max(times)[0], 1),  # of all requests for views
        "median_ms": round(1e3 * statistics.median(each for each, _ in times), 1),
        # The slowest request for each view.
        "views_ms": {name: round(1e3 * took_s, 1) for took_s, name in sorted(times)},
        "key_search_ms": round(1e3 * key_search_s, 1),  # for the last unit, by its key
        "writes_per_second": round(result.value("rate 0")),  # without a page
        # The geometric mean of the rounds' shares of that rate, and its standard error.
        "with_pages": round(math.exp(statistics.mean(logs)), 3),
        "standard_error": round(statistics.stdev(logs) / rounds**0.5, 3) if rounds > 1 else None,
        # The share of one core that the dashboard's process takes.
        "core_without_pages": round(statistics.mean(result.values("core 0")), 3),
        "core_with_pages": round(statistics.mean(result.values(f"core {PAGES}")), 3),
    }


async def _until_found(session: aiohttp.ClientSession, url: str) -> float:
    """The seconds until a view has its data. The dashboard answers 503 while it searches."""
    began = time.perf_counter()
    for _ in range(LOOKS):
        async with session.get(url) as answer:
            await answer.read()
        if answer.ok:
            return time.perf_counter() - began
    raise ClusterError(f"the dashboard returned status {answer.status} for a key search")


async def _fill(cluster: AsyncCluster, units: int, items: int, queues: int) -> int:
    """Returns how many units have failed."""
    batch = await cluster.map(NAME, _unit, range(units), key=int, attempts=1)
    await cluster.queue(f"{NAME}-0").put_all(range(items - queues + 1))
    for number in range(1, queues):
        await cluster.queue(f"{NAME}-{number}").put(number)
    for number in range(ROWS):
        await cluster.queue(f"{NAME}-0").every("0 3 1 1 *", number, name=f"{NAME}-{number}")
        await cluster.limiter(f"{NAME}-{number}", 1, per=3600).take()
    kv = cluster.kv()
    for first in range(0, units, AT_ONCE):
        numbers = range(first, min(first + AT_ONCE, units))
        await asyncio.gather(*(kv.put(f"{NAME}/{number:07}", b"v") for number in numbers))
    return (await batch.watch()).failed


@contextlib.asynccontextmanager
async def _locks_held(cluster: AsyncCluster) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as held:
        for number in range(ROWS):
            await held.enter_async_context(cluster.lock(f"{NAME}-{number}"))
        yield


@contextlib.asynccontextmanager
async def _dashboard(name: str) -> AsyncIterator[tuple[str, psutil.Process]]:
    """Run `raycons dashboard`; gives its URL and its process."""
    process = await asyncio.create_subprocess_exec(
        *(*PYTHON, "-m", "raycons.cli", "dashboard", "--name", name, "--port", "0"),
        stdout=asyncio.subprocess.PIPE,
        env={**with_path(os.environ), "RAY_ADDRESS": joined_head()},
    )
    try:
        assert process.stdout is not None
        url = (await process.stdout.readline()).decode().strip()
        if not url:
            raise ClusterError("the dashboard did not start; see its output above")
        yield url, psutil.Process(process.pid)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
