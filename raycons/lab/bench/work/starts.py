"""The time from a program's first import to its first result, beside the same with Ray alone.

Each figure is of a new process. Ray's side starts or finds three actors, and waits for an answer.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import ray

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.runs import Figures, Progress, Report, run_cases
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


async def start_report(cluster: AsyncCluster, *, rounds: int, progress: Progress) -> list[Report]:
    """Time each situation in turns with Ray alone; raises ClusterError if a program fails."""
    name, here = cluster.name, ray.get_runtime_context().gcs_address
    kind: Any = ray.remote(**on_this_node())(type("Idle", (), {}))
    actor = kind.options(name=name, namespace=name).remote()
    await actor.__ray_ready__.remote()

    async def pair(
        timed: Callable[[Any], Awaitable[float]], ours: object, alone: object
    ) -> Figures:
        ours_s, alone_s = await timed(ours), await timed(alone)
        return {"raycons_s": ours_s, "ray_alone_s": alone_s, "added_s": ours_s - alone_s}

    new_ray, this_ray = (partial(_program, name=name, address=it) for it in ("local", here))
    situations = {
        "no Ray runs": partial(pair, new_ray, _START, _START_ACTORS),
        "Ray runs": partial(pair, this_ray, _START, _START_ACTORS),
        "Ray and the cluster run": partial(pair, this_ray, _CONNECT, _FIND_ACTOR),
        "a task's first call": partial(pair, partial(_task, name), True, False),
    }
    try:
        results = await run_cases(situations, rounds, progress)
    finally:
        ray.kill(actor)
    return [
        {"situation": situation, **result.spreads(raycons_s=2, ray_alone_s=2, added_s=2)}
        for situation, result in results.items()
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
