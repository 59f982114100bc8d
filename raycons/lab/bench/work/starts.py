"""The time from a program's first import to its first result, beside the same with Ray alone.

Each figure is of a new process. Ray's side starts or finds three actors, and waits for an answer.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

import msgspec
import ray

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.runs import Progress, Spread, spread
from raycons.runtime.system.python import PYTHON, with_path

TIMEOUT_S = 180.0

_TIMED = """
import sys, time
name, path = sys.argv[1:]
began = time.perf_counter()
{}
print("took", time.perf_counter() - began)
{}
"""
_START = _TIMED.format(
    "import raycons; raycons.start(name + '-new', path=path).kv().put('key', b'')",
    "raycons.stop(name + '-new', destroy=True, path=path)",
)
_CONNECT = _TIMED.format("import raycons; raycons.connect(name).kv().get('key')", "")
_START_ACTORS = _TIMED.format(
    "import ray; ray.init(include_dashboard=False)"
    "; kind = ray.remote(num_cpus=0)(type('Idle', (), {}))"
    "; actors = [kind.remote() for _ in range(3)]"
    "; ray.get([actor.__ray_ready__.remote() for actor in actors])",
    "",
)
_FIND_ACTOR = _TIMED.format(
    "import ray; ray.init(); ray.get(ray.get_actor(name, name).__ray_ready__.remote())", ""
)


class StartTime(msgspec.Struct, frozen=True):
    """One situation, over its rounds."""

    situation: str
    raycons_s: Spread
    ray_alone_s: Spread
    added_s: Spread  # round by round


class _Situation(NamedTuple):
    name: str
    ours: Callable[[], Awaitable[float]]
    alone: Callable[[], Awaitable[float]]


async def start_report(cluster: AsyncCluster, rounds: int, progress: Progress) -> list[StartTime]:
    """Time each situation in turns with Ray alone; raises ClusterError if a program fails."""
    name, here = cluster.name, ray.get_runtime_context().gcs_address
    kind: Any = ray.remote(**on_this_node())(type("Idle", (), {}))
    actor = kind.options(name=name, namespace=name).remote()
    await actor.__ray_ready__.remote()

    def programs(situation: str, address: str, *sources: str) -> _Situation:
        return _Situation(situation, *(partial(_program, each, name, address) for each in sources))

    situations = (
        programs("no Ray runs", "local", _START, _START_ACTORS),
        programs("Ray runs", here, _START, _START_ACTORS),
        programs("Ray and the cluster run", here, _CONNECT, _FIND_ACTOR),
        _Situation("a task's first call", *(partial(_task, name, ours) for ours in (True, False))),
    )
    times: dict[str, list[tuple[float, float]]] = {each.name: [] for each in situations}
    try:
        for number in range(rounds):
            for each in situations:
                times[each.name].append((await each.ours(), await each.alone()))
            progress(number + 1)
    finally:
        ray.kill(actor)
    return [
        StartTime(
            situation,
            spread([ours for ours, _ in pairs], 2),
            spread([alone for _, alone in pairs], 2),
            spread([ours - alone for ours, alone in pairs], 2),
        )
        for situation, pairs in times.items()
    ]


async def _program(source: str, name: str, address: str) -> float:
    with scratch_directory("start") as path:
        process = await asyncio.create_subprocess_exec(
            *(*PYTHON, "-c", source, name, str(path)),
            env={**with_path(os.environ), "RAY_ADDRESS": address},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            output, errors = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
        except TimeoutError:
            raise ClusterError(f"a program did not exit within {TIMEOUT_S:.0f} s") from None
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
    if process.returncode:
        last = errors.decode(errors="replace").strip().rpartition("\n")[2]
        raise ClusterError(f"a program failed: {last}")
    return float(output.split(b"took ")[1].split()[0])


async def _task(name: str, ours: bool) -> float:
    def first_call() -> float:  # sent by value, so its worker has not imported raycons before
        began = time.perf_counter()
        if ours:
            import raycons

            raycons.connect(name).kv().put("key", b"")
        else:
            ray.get(ray.get_actor(name, name).__ray_ready__.remote())
        return time.perf_counter() - began

    # An environment of its own gets a new worker.
    environment = {"env_vars": {"RAYCONS_BENCH": os.urandom(8).hex()}}
    task: Any = ray.remote(max_calls=1, runtime_env=environment, **on_this_node())(first_call)
    return float(await task.remote())
