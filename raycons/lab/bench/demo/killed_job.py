"""A program starts a parallel map and is killed. The work goes on, and another one gets it."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Callable, Sequence
from typing import Any

import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.batches.progress import Progress
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.chaos.proofs import Proof

NAME = "squares"
UNITS = 200
UNIT_S = 0.02
RUNS = "squares/runs"  # counts the calls of the function
KILLED = "squares/killed"
POLL_INTERVAL_S = 0.05
TIMEOUT_S = 120.0


class Program:
    """The program that is killed."""

    def begin(self, name: str) -> int:
        """Start the batch; returns the process."""
        cluster = raycons.connect(name)
        kv = cluster.kv()

        def square(number: int) -> int:
            kv.add(RUNS, 1)
            time.sleep(UNIT_S)
            while number == UNITS - 1 and kv.get(KILLED) is None:  # however quick the host is
                time.sleep(POLL_INTERVAL_S)
            return number * number

        cluster.map(NAME, square, range(UNITS), parallel=2)
        return os.getpid()


async def check_job_resumes(cluster: AsyncCluster) -> Proof:
    """Kill the program of a batch as soon as it has results, and prove that the rest follows."""
    kind: Any = ray.remote(max_restarts=0, **on_this_node())(Program)
    program = kind.remote()
    process = await program.begin.remote(cluster.name)
    batch = await cluster.batch(NAME, bar=False)

    async def until(is_reached: Callable[[Progress], bool]) -> Progress:
        while not is_reached(progress := await batch.progress()):  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL_S)
        return progress

    async with asyncio.timeout(TIMEOUT_S):
        await until(lambda progress: progress.done > 0)
        os.kill(process, signal.SIGKILL)
        before = (await batch.progress()).done
        await cluster.kv().put(KILLED, b"")
        await until(lambda progress: progress.finished)
    results = [result async for result in batch]
    await batch.delete()
    return check_results(results, before, runs=await cluster.kv().add(RUNS, 0))


def check_results(results: Sequence[int], before: int, runs: int) -> Proof:
    """Check the results, of which `before` existed at the kill, and the calls of the function.

    >>> squares = [number * number for number in range(UNITS)]
    >>> check_results(squares, 50, UNITS).holds, check_results(squares, 50, UNITS + 50).holds
    (True, False)
    >>> check_results(squares[1:], 50, UNITS).holds, check_results(squares, UNITS, UNITS).holds
    (False, False)
    """
    right = sum(result == number * number for number, result in enumerate(results))
    return Proof(
        "a job went on after kill -9 of its program",
        right == len(results) == runs == UNITS > before,
        f"{before} of {UNITS} units were done then; {right} right results from {runs} calls",
    )
