"""Compares `cluster.map` with plain Ray tasks of the same function, in turns.

Each measurement has a new process as its program, so that none profits from the memory or the
caches of another.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Callable
from typing import Any, NamedTuple, cast

import msgspec
import ray

import raycons
from raycons.autostart import NAMESPACE, ray_name
from raycons.batches.running.coordinator import PROGRAM
from raycons.batches.storage.keys import DATA
from raycons.cluster.runtime.nodes import ray_nodes
from raycons.errors import ClusterError
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.runs import Progress, Spread, spread
from raycons.system.own import peak_bytes, reset_peak

MAX_TASKS = 10_000  # more plain tasks are no faster, and would take minutes
WARM_UP_S = 0.01  # for each unit that only starts a worker
MIB = 1 << 20


class MapRound(NamedTuple):
    """The figures of one round."""

    units_per_second: float  # from the call of `map` to its last result
    tasks_per_second: float
    ratio: float  # of the two
    read_back_s: float  # for a new program: to connect, call `map` again, and get all results
    keys: int  # of the batch in the store
    program_growth_bytes: int  # the most memory above that at the start
    coordinator_growth_bytes: int


class MapReport(msgspec.Struct, frozen=True, kw_only=True):
    """Each figure is the median of the rounds, with its range; see `MapRound`."""

    ratio: Spread
    units_per_second: Spread
    tasks_per_second: Spread
    read_back_s: Spread
    units_per_key: Spread
    program_growth_mib: Spread
    coordinator_growth_mib: Spread
    units: int
    unit_ms: float
    rounds: int


async def map_report(
    cluster: str, *, units: int, unit_ms: float, rounds: int, progress: Progress
) -> MapReport:
    """Measure some rounds."""
    taken = []
    for number in range(rounds):
        taken.append(await asyncio.to_thread(map_round, cluster, units, unit_ms))
        progress(number + 1)
    return MapReport(
        ratio=spread([each.ratio for each in taken], 2),
        units_per_second=spread([each.units_per_second for each in taken], 1),
        tasks_per_second=spread([each.tasks_per_second for each in taken], 1),
        read_back_s=spread([each.read_back_s for each in taken], 2),
        units_per_key=spread([units / each.keys for each in taken], 1),
        program_growth_mib=spread([each.program_growth_bytes / MIB for each in taken], 1),
        coordinator_growth_mib=spread([each.coordinator_growth_bytes / MIB for each in taken], 1),
        units=units,
        unit_ms=unit_ms,
        rounds=rounds,
    )


def map_round(cluster: str, units: int, unit_ms: float) -> MapRound:
    """Run plain tasks, then a batch, and read it back; raises ClusterError for a wrong result."""
    name, tasks = f"bench-{uuid.uuid4().hex[:8]}", min(units, MAX_TASKS)
    plain_s = in_new_program(_time_plain_tasks, tasks, unit_ms)
    took_s, *sizes = in_new_program(_time_durable_map, cluster, name, units, unit_ms)
    read_back_s = in_new_program(_read_back, cluster, name, units, unit_ms)
    ours, theirs = units / took_s, tasks / plain_s
    return MapRound(ours, theirs, ours / theirs, read_back_s, *sizes)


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


def _warm_up_units() -> range:
    cpus = sum(node["Resources"].get("CPU", 0) for node in ray_nodes() if node["Alive"])
    return range(20 * int(cpus))


def _time_plain_tasks(tasks: int, unit_ms: float) -> float:
    warming, task = (
        ray.remote(_make_task_function(1e3 * WARM_UP_S)),
        ray.remote(_make_task_function(unit_ms)),
    )
    ray.get([warming.remote(number) for number in _warm_up_units()])
    began = time.perf_counter()
    ray.get([task.remote(number) for number in range(tasks)])
    return time.perf_counter() - began


def _time_durable_map(
    name: str, batch_name: str, units: int, unit_ms: float
) -> tuple[float, int, int, int]:
    with raycons.connect(name) as cluster:
        warming = cluster.map(
            f"{batch_name}-warm", _make_task_function(1e3 * WARM_UP_S), _warm_up_units()
        )
        _check(warming)
        warming.delete()
        coordinator: Any = ray.get_actor(ray_name(name, PROGRAM, 0), namespace=NAMESPACE)
        before = _driver_and_members(coordinator, reset_peak)
        others = cluster.kv().range(prefix=DATA, limit=1, keys_only=True).count
        began = time.perf_counter()
        _check(cluster.map(batch_name, _make_task_function(unit_ms), range(units)))
        took_s = time.perf_counter() - began
        after = _driver_and_members(coordinator, peak_bytes)
        keys = cluster.kv().range(prefix=DATA, limit=1, keys_only=True).count - others
        return took_s, keys, max(after[0] - before[0], 0), max(after[1] - before[1], 0)


def _read_back(name: str, batch_name: str, units: int, unit_ms: float) -> float:
    began = time.perf_counter()
    with raycons.connect(name) as cluster:
        batch = cluster.map(batch_name, _make_task_function(unit_ms), range(units))
        _check(batch)
        took_s = time.perf_counter() - began
        batch.delete()
    return took_s


def _check(batch: raycons.Batch[int]) -> None:
    if sum(number == result for number, result in enumerate(batch)) != batch.total:
        raise ClusterError(f"batch {batch.name!r} has wrong results")


def _driver_and_members(actor: Any, measure: Callable[[], int]) -> tuple[int, int]:
    there: Any = actor.__ray_call__.remote(lambda _: measure())
    return measure(), cast(int, ray.get(there))
