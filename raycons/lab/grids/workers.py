"""Spreads the rounds of a simulated sweep over this host's cores, or over a Ray cluster.

This process measures rounds too. It also repeats those that a worker has failed or not finished, so
errors have their traceback here, and a busy Ray cluster cannot stall the sweep.

Local workers run this module. `multiprocessing` would run the user's main script in each of them.
"""

import asyncio
import contextlib
import logging
import math
import os
import pickle
import sys
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

import ray
from rich.console import Console

from raycons.errors import RayconsError
from raycons.lab.bench.suite.failures import failure_reason
from raycons.lab.bench.suite.plan import PlannedCase, durations_s
from raycons.lab.bench.suite.progress import progress_bar, with_time_left
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement, run_rounds
from raycons.lab.grids.experiments import ExperimentCase
from raycons.lab.variants.runner import pickle_with_class
from raycons.runtime.cluster.hosts import TASK_S, install_raycons
from raycons.runtime.cluster.ray_connection.connecting import in_worker, join_or_start_ray
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env
from raycons.runtime.system.own import cores, cpu_quota
from raycons.runtime.system.python import PYTHON, with_path

log = logging.getLogger(__name__)

ALONE_S = 1.0  # a sweep that ends within this time starts no workers
POLL_S = 0.05
LENGTH_BYTES = 8  # before each pickle in a pipe

Worker = Callable[[bytes], Awaitable[bytes]]  # calls `_measure_pickled` in another process
StartWorker = Callable[[], AbstractAsyncContextManager[Worker]]


async def simulate_rounds(
    rounds: list[tuple[int, PlannedCase]], records: ResultStore, console: Console
) -> None:
    """Measure and save these rounds of a started suite, with a progress bar."""
    queue = RoundQueue(rounds)
    with progress_bar(len(rounds), console) as show:
        async with queue.shared(_available_workers):
            progress = with_time_left(show, durations_s(rounds))
            await run_rounds(rounds, records, queue.result, progress=progress)


class RoundQueue:
    """Hands out rounds in their order, and keeps each result until `result` asks for it."""

    def __init__(self, rounds: list[tuple[int, PlannedCase]]) -> None:
        self._waiting = deque(rounds)
        self._results: dict[tuple[str, int], Measurement | Exception | None] = {}
        self._failed: set[str] = set()  # cases, whose later rounds nobody will ask for

    @contextlib.asynccontextmanager
    async def shared(self, find: Callable[[], tuple[StartWorker, int]]) -> AsyncIterator[None]:
        """Let workers take rounds meanwhile. `find` says how to start them, and how many."""

        async def recruit() -> None:
            await asyncio.sleep(ALONE_S)
            if self._waiting:
                start, count = await asyncio.to_thread(find)
                count = min(count, len(self._waiting))
                tasks.extend(asyncio.create_task(self._feed(start)) for _ in range(count))

        tasks = [asyncio.create_task(recruit())]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            ends = await asyncio.gather(*tasks, return_exceptions=True)
            if error := next((it for it in ends if isinstance(it, Exception)), None):
                log.warning("a worker stopped, so the sweep took longer: %s", failure_reason(error))

    async def result(self, planned: PlannedCase, number: int) -> Measurement:
        """The measurement of a round. While a worker has it, measure later ones."""
        key = planned.case.name, number
        while key not in self._results and (taken := self._take()):
            self._results[taken[1].case.name, taken[0]] = await self._measure(*taken)
        if not self._results.get(key):
            async with asyncio.TaskGroup() as group:
                own = group.create_task(self._measure(number, planned))
                while not (self._results.get(key) or own.done()):
                    await asyncio.wait([own], timeout=POLL_S)
                own.cancel()
        result = self._results.pop(key, None) or own.result()
        if isinstance(result, Exception):
            raise result
        return result

    def _take(self) -> tuple[int, PlannedCase] | None:
        while self._waiting and self._waiting[0][1].case.name in self._failed:
            self._waiting.popleft()
        return self._waiting.popleft() if self._waiting else None

    async def _measure(self, number: int, planned: PlannedCase) -> Measurement | Exception:
        assert isinstance(planned, ExperimentCase)
        try:
            return await planned.measure(number)
        except Exception as error:  # noqa: BLE001  `result` raises it in its turn
            self._failed.add(planned.case.name)
            return error

    async def _feed(self, start: StartWorker) -> None:
        """Keep a worker busy. It ends if it dies, or if a user's class cannot be pickled."""
        async with start() as worker:
            while taken := self._take():
                number, planned = taken
                assert isinstance(planned, ExperimentCase)
                setup, measured = planned.load.setup, None
                try:
                    users = getattr(setup, "node", setup.variant) or object
                    measured = pickle.loads(await worker(pickle_with_class(taken, users)))
                finally:
                    self._results[planned.case.name, number] = measured


def _available_workers() -> tuple[StartWorker, int]:
    """How to start a worker, and how many can run in addition to this process."""
    if (ray.is_initialized() or "RAY_ADDRESS" in os.environ) and not in_worker():
        with contextlib.suppress(RayconsError):  # a simulation also works without that Ray
            join_or_start_ray()
            if cpus := int(ray.cluster_resources().get("CPU", 0)):
                try:
                    ray.get(_submit(b"", cpus=0), timeout=TASK_S)
                except ray.exceptions.RayError as error:
                    if lacks_raycons(error):
                        asyncio.run(install_raycons())
                return _ray_worker, cpus
    return local_worker, math.ceil(min(cores(), cpu_quota() or math.inf)) - 1


def _submit(pickled: bytes, cpus: int = 1) -> Any:
    task = ray.remote(num_cpus=cpus, max_retries=0, runtime_env=worker_runtime_env() or {})
    return task(_measure_pickled).remote(pickled)


@contextlib.asynccontextmanager
async def _ray_worker() -> AsyncIterator[Worker]:
    async def call(pickled: bytes) -> bytes:
        task = _submit(pickled)
        try:
            return bytes(await task)
        except asyncio.CancelledError:
            ray.cancel(task)
            raise

    yield call


@contextlib.asynccontextmanager
async def local_worker() -> AsyncIterator[Worker]:
    """A child process. It has its own session, so that Ctrl-C only reaches this one."""
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        *PYTHON, "-m", __name__,
        stdin=pipe, stdout=pipe, env=with_path(os.environ), start_new_session=True,
    )  # fmt: skip

    async def call(pickled: bytes) -> bytes:
        assert child.stdin is not None
        assert child.stdout is not None
        child.stdin.write(_framed(pickled))
        length = int.from_bytes(await child.stdout.readexactly(LENGTH_BYTES))
        return await child.stdout.readexactly(length)

    try:
        yield call
    finally:
        with contextlib.suppress(ProcessLookupError):
            child.kill()
        await child.wait()


def _framed(pickled: bytes) -> bytes:
    return len(pickled).to_bytes(LENGTH_BYTES) + pickled


def _measure_pickled(pickled: bytes) -> bytes:
    """Measure a round; the result is None if it fails."""
    try:
        number, planned = pickle.loads(pickled)
        return pickle.dumps(asyncio.run(planned.measure(number)))
    except Exception:  # noqa: BLE001  the sweep's own process repeats the round
        return pickle.dumps(None)


def _serve() -> None:
    """Measure rounds until the parent is gone."""
    with contextlib.suppress(BrokenPipeError), open(os.dup(1), "wb") as results:
        os.dup2(2, 1)  # for what a user's class prints
        while length := int.from_bytes(sys.stdin.buffer.read(LENGTH_BYTES)):
            results.write(_framed(_measure_pickled(sys.stdin.buffer.read(length))))
            results.flush()


if __name__ == "__main__":
    _serve()
