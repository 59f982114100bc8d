"""A program starts a job over files and is killed. The work goes on, and another one gets it.

Without pyarrow, the job is a `map` over the same numbers. Another job loses its Ray and all its
disks, and the same program then finishes it from a folder.
"""

import asyncio
import os
import signal
import time
from collections.abc import Callable, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.features.jobs.maps.progress import Progress
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.losses.run import LossPlan, run_losses
from raycons.lab.chaos.proofs import Proof

NAME = "squares"
UNITS = 200
UNIT_S = 0.02
FILES = 8
RUNS = "squares/runs"  # counts the calls of the function
KILLED = "squares/killed"
POLL_INTERVAL_S = 0.05
TIMEOUT_S = 120.0
# The job syncs, so the proof shows that results from before the loss were kept.
LOSS = LossPlan(losses=1, parts=("sync",), work_s=(1.0, 1.0), interrupts_starts=False)


class Program:
    """The program that is killed."""

    def begin(self, name: str, folder: Path | None) -> int:
        """Start the batch, over the files in `folder` if there is one; returns the process."""
        cluster = raycons.connect(name)
        kv = cluster.kv()

        def square(number: int) -> int:
            kv.add(RUNS, 1)
            time.sleep(UNIT_S)
            while number == UNITS - 1 and kv.get(KILLED) is None:  # however quick the host is
                time.sleep(POLL_INTERVAL_S)
            return number * number

        def squares(rows: dict[str, Any]) -> dict[str, Any]:
            return {**rows, "square": [*map(square, rows["number"].tolist())]}

        if folder is None:
            cluster.map(NAME, square, range(UNITS), parallel=2)
        else:
            inputs, output = folder / "in", folder / "out"
            cluster.map_batches(NAME, squares, inputs, output=output, batch_size=5, parallel=2)
        return os.getpid()


async def check_job_resumes(cluster: AsyncCluster) -> Proof:
    """Kill the program of a batch as soon as it has results, and prove that the rest follows."""
    if find_spec("pyarrow") is None:
        return await _kill_and_check(cluster, None)
    with scratch_directory("job") as folder:
        await asyncio.to_thread(_write_numbers, folder / "in")
        return await _kill_and_check(cluster, folder)


def _write_numbers(folder: Path) -> None:
    folder.mkdir()
    for file in range(FILES):
        numbers = range(file * UNITS // FILES, (file + 1) * UNITS // FILES)
        (folder / f"{file}.csv").write_text("\n".join(["number", *map(str, numbers)]))


def _read_squares(folder: Path) -> list[int]:
    import pyarrow.parquet as pq

    return [*pq.read_table(folder).sort_by("number")["square"].to_pylist()]


async def _kill_and_check(cluster: AsyncCluster, folder: Path | None) -> Proof:
    kind: Any = ray.remote(max_restarts=0, **on_this_node())(Program)
    program = kind.remote()
    process = await program.begin.remote(cluster.name, folder)
    batch = await cluster.job(NAME, bar=False)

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
    if folder is None:
        results = [result async for result in batch]
    else:
        results = await asyncio.to_thread(_read_squares, folder / "out")
    await batch.delete()
    return check_results(results, before, await cluster.kv().add(RUNS, 0), FILES if folder else 0)


def check_results(results: Sequence[int], before: int, runs: int, files: int = 0) -> Proof:
    """Check the results, of which `before` existed at the kill, and the calls of the function.

    >>> squares = [number * number for number in range(UNITS)]
    >>> check_results(squares, 50, UNITS).holds, check_results(squares, 50, UNITS + 50).holds
    (True, False)
    >>> check_results(squares[1:], 50, UNITS).holds, check_results(squares, UNITS, UNITS).holds
    (False, False)
    """
    right = sum(result == number * number for number, result in enumerate(results))
    job, noun = (f"a job over {files} files", "rows") if files else ("a job", "units")
    return Proof(
        f"{job} resumed after its program was killed with kill -9",
        right == len(results) == runs == UNITS > before,
        f"{before} of {UNITS} {noun} were done at the kill; {right} correct results from {runs} "
        "calls",
    )


def check_job_outlives_cluster() -> Proof:
    """Run a map in another Ray, lose everything but its archive, and prove that it goes on."""
    with scratch_directory("loss") as scratch:
        report = run_losses({}, LOSS, scratch=scratch)
    claim = "a job resumed from its archive after losing Ray and all disks"
    return Proof(claim, report.verdict, report.proofs[-1].detail)
