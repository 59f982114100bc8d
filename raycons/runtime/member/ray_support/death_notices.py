"""Distinguishes Ray's notices about raycons's dead processes from those about the user's.

raycons expects its processes to die, and reports the consequences itself. A notice has only the id
of the worker, and Ray's actor table drops that id at the death. So each of raycons's actors records
its id in Ray when it starts. In case of doubt, a notice counts as the user's.
"""

import contextlib
import re

from raycons.runtime.ray_internals import gcs, process

_DIED = "A worker died or was killed"
_WORKER = re.compile(r"Worker ID: (\w+)")
_CALLER = re.compile(r"Lease ID: \w{8}(\w+)")  # a counter, and the worker that submitted the task
_DURABLE_CALL_RETRIED = "Task Host.call failed. There are infinite retries remaining"


def claim_worker() -> None:
    """Record that this process is an actor of raycons."""
    _claim("worker")


def claim_tasks() -> None:
    """Record that all tasks that this process submits are raycons's."""
    _claim("caller")


def _claim(role: str) -> None:
    import ray

    if ray.is_initialized() and process.is_worker():
        with contextlib.suppress(ray.exceptions.RayError, OSError):
            gcs.set_flag(f"{role}/{ray.get_runtime_context().get_worker_id()}")


def is_own_death(notice: str) -> bool:
    """Whether a notice of Ray is about the death of a process of raycons. May block."""
    import ray

    if not notice.startswith(_DIED):
        return notice.startswith(_DURABLE_CALL_RETRIED)
    ids = {"worker": _WORKER.search(notice), "caller": _CALLER.search(notice)}
    with contextlib.suppress(ray.exceptions.RayError, OSError):
        return any(gcs.has_flag(f"{role}/{id[1]}") for role, id in ids.items() if id)
    return False
