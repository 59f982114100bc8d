"""Starts a short-lived cluster without a supervisor, whose process costs as much as a member's.

A task on Ray's head creates the members in the same way, and Ray reuses its worker for the next
cluster. Ray still restarts a killed member, but nothing replaces one that has lost its store.
"""

import asyncio
import contextlib
import pickle
from typing import Any

import ray

from raycons.errors import ClusterError, RayconsError
from raycons.runtime.cluster.deadline import MARGIN_S, with_deadline
from raycons.runtime.cluster.hosts import TASK_S, inspect_hosts
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.cluster.ray_connection.nodes import ON_HEAD
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision.opening import create_or_resume, wait_for_leader
from raycons.runtime.member.clock import boottime


async def start_members(name: str, settings: ClusterSettings, timeout_s: float) -> ClusterSpec:
    """Create the members, and wait for a leader. Raises ClusterError."""
    on_head: Any = ray.remote(
        num_cpus=0,
        resources={ON_HEAD: 0.001},
        max_retries=0,
        runtime_env=worker_runtime_env() or {},
    )
    failure = f"cluster {name!r} did not start"
    async with with_deadline(timeout_s, failure, ClusterError, MARGIN_S):
        # As bytes, so that a worker without raycons fails in the way that `with_raycons` expects.
        task = on_head(_create).remote(name, pickle.dumps(settings), timeout_s)
        try:
            cluster_spec: ClusterSpec = await task
        except ray.exceptions.RayError as error:
            if isinstance(cause := unwrap_ray_error(error), RayconsError):
                raise cause from None
            raise ClusterError(f"{failure}: {error}") from error
        except asyncio.CancelledError:
            await _kill(task)
            raise
    return cluster_spec


def _create(name: str, pickled: bytes, timeout_s: float) -> ClusterSpec:
    async def create() -> ClusterSpec:
        settings, deadline = pickle.loads(pickled), boottime() + timeout_s
        actors = await create_or_resume(name, settings, await inspect_hosts(name, settings))
        await wait_for_leader(actors, deadline)
        return actors.cluster_spec

    return asyncio.run(create())


async def _kill(task: Any) -> None:
    """Wait for the task's end, or it could create members after the caller has removed them."""
    ray.cancel(task, force=True, recursive=False)
    with contextlib.suppress(ray.exceptions.RayError, TimeoutError):
        async with asyncio.timeout(TASK_S):
            await task
