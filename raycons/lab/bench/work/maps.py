"""Compares `cluster.map` with plain Ray tasks of the same function, in turns.

Each measurement has a new process as its program, so that none profits from the memory or the
caches of another.
"""

import asyncio
import math
import time
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, cast

import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.config import MIB
from raycons.errors import ClusterError
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.jobs.maps.running.coordinator import PROGRAM
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.runs import Figures, Progress, Report, run_case
from raycons.lab.bench.suite.records import spread
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.system.own import peak_bytes, reset_peak

MAX_TASKS = 10_000  # more plain tasks are no faster, and would take minutes
WARM_UP_S = 0.01  # for each unit that only starts a worker
ROWS_PER_CALL = 500  # of a function that returns an array


class _Job(NamedTuple):
    """What both ways compute."""

    units: int
    unit_ms: float
    result_bytes: int = 0  # of a row of an array; 0: a unit's result is its number

    def start(self, cluster: raycons.Cluster, name: str) -> raycons.Job[Any]:
        batch_size = ROWS_PER_CALL if self.result_bytes else None
        return cluster.map(name, self.function(), range(self.units), batch_size=batch_size)

    def function(self) -> Callable[[Any], Any]:
        if self.result_bytes:
            return _make_array_function(self.unit_ms, self.result_bytes)
        return _make_task_function(self.unit_ms)

    def task_arguments(self) -> list[Any]:
        """Those of the plain tasks, which make the calls that `map` makes."""
        numbers = [*range(self.units)]
        if not self.result_bytes:
            return numbers
        return [numbers[at : at + ROWS_PER_CALL] for at in range(0, self.units, ROWS_PER_CALL)]

    def check(self, batch: raycons.Job[Any]) -> None:
        results = (row[0] for row in batch) if self.result_bytes else batch
        if sum(number == result for number, result in enumerate(results)) != batch.total:
            raise ClusterError(f"job {batch.name!r} returned wrong results")


async def map_report(
    cluster: AsyncCluster,
    *,
    units: int,
    unit_ms: float,
    result_bytes: int,
    rounds: int,
    progress: Progress,
) -> Report:
    """Measure some rounds of `map_round`."""
    one_round = partial(asyncio.to_thread, map_round, cluster.name, units, unit_ms, result_bytes)
    result = await run_case(one_round, rounds, progress)
    return {
        **result.spreads(ratio=2, units_per_second=1, tasks_per_second=1, read_back_s=2),
        "units_per_key": spread([units / keys for keys in result.values("keys")], 1),
        **{
            f"{name}_mib": spread([size / MIB for size in result.values(f"{name}_bytes")], 1)
            for name in ("program_growth", "coordinator_growth")
        },
        "units": units,
        "unit_ms": unit_ms,
        "result_bytes": result_bytes,
        "rounds": rounds,
    }


def map_round(cluster: str, units: int, unit_ms: float, result_bytes: int = 0) -> Figures:
    """Run plain tasks, then a batch, and read it back; raises ClusterError for a wrong result."""
    name, job = f"bench-{uuid.uuid4().hex[:8]}", _Job(units, unit_ms, result_bytes)
    plain = job._replace(units=min(units, MAX_TASKS * (ROWS_PER_CALL if result_bytes else 1)))
    plain_s = in_new_program(_time_plain_tasks, plain)
    took_s, keys, program, coordinator = in_new_program(_time_durable_map, cluster, name, job)
    ours, theirs = units / took_s, plain.units / plain_s
    return {
        "units_per_second": ours,  # from the call of `map` to its last result
        "tasks_per_second": theirs,
        "ratio": ours / theirs,
        # For a new program: to connect, call `map` again, and get all results.
        "read_back_s": in_new_program(_read_back, cluster, name, job),
        "keys": keys,  # of the batch in the store
        "program_growth_bytes": program,  # the most memory above that at the start
        "coordinator_growth_bytes": coordinator,
    }


def in_new_program(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a function in a new process on this host."""
    return ray.get(
        ray.remote(max_calls=1, max_retries=0, **on_this_node())(function).remote(*arguments)
    )


def _make_task_function(unit_ms: float) -> Callable[[int], int]:
    def unit(number: int) -> int:
        if unit_ms:
            time.sleep(unit_ms / 1e3)
        return number

    return unit


def _make_array_function(unit_ms: float, row_bytes: int) -> Callable[[list[int]], Any]:
    def rows(numbers: list[int]) -> Any:
        import numpy

        if unit_ms:
            time.sleep(unit_ms * len(numbers) / 1e3)
        # Random, so that the rows compress as badly as real vectors do.
        shape = len(numbers), math.ceil(row_bytes / 8)
        array = numpy.random.default_rng(numbers[0]).random(shape)
        array[:, 0] = numbers
        return array

    return rows


def _warm_up_job() -> _Job:
    cpus = sum(node["Resources"].get("CPU", 0) for node in ray_nodes() if node["Alive"])
    return _Job(20 * int(cpus), 1e3 * WARM_UP_S)


def _time_plain_tasks(job: _Job) -> float:
    warm_up, arguments = _warm_up_job(), job.task_arguments()
    warming, task = ray.remote(warm_up.function()), ray.remote(job.function())
    ray.get([warming.remote(number) for number in warm_up.task_arguments()])
    began = time.perf_counter()
    ray.get([task.remote(argument) for argument in arguments])
    return time.perf_counter() - began


def _time_durable_map(name: str, batch_name: str, job: _Job) -> tuple[float, int, int, int]:
    with raycons.connect(name) as cluster:
        warm_up = _warm_up_job()
        warming = warm_up.start(cluster, f"{batch_name}-warm")
        warm_up.check(warming)
        warming.delete()
        coordinator: Any = ray.get_actor(ray_name(name, PROGRAM, 0), namespace=NAMESPACE)
        before = _driver_and_members(coordinator, reset_peak)
        others = cluster.kv().range(prefix=DATA, limit=1, keys_only=True).count
        began = time.perf_counter()
        job.check(job.start(cluster, batch_name))
        took_s = time.perf_counter() - began
        after = _driver_and_members(coordinator, peak_bytes)
        keys = cluster.kv().range(prefix=DATA, limit=1, keys_only=True).count - others
        return took_s, keys, max(after[0] - before[0], 0), max(after[1] - before[1], 0)


def _read_back(name: str, batch_name: str, job: _Job) -> float:
    began = time.perf_counter()
    with raycons.connect(name) as cluster:
        batch = job.start(cluster, batch_name)
        job.check(batch)
        took_s = time.perf_counter() - began
        batch.delete()
    return took_s


def _driver_and_members(actor: Any, measure: Callable[[], int]) -> tuple[int, int]:
    there: Any = actor.__ray_call__.remote(lambda _: measure())
    return measure(), cast(int, ray.get(there))
