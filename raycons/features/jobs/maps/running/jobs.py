"""The Ray jobs of programs, each of which has a coordinator for its batches.

Ray gives a task the namespace, the runtime environment, the hooks and the logging of the job that
submits it, and sends its output to that job's driver. No option changes the job. So the units of a
program are submitted by an actor that this program has started.
"""

from hashlib import blake2b
from typing import Any

from raycons.runtime.forks import without_ray
from raycons.runtime.ray_internals.objects import actor_id
from raycons.runtime.ray_internals.process import cluster_id


def has_ray() -> bool:
    """Whether this process can reach Ray's head."""
    import ray

    return not without_ray() and ray.is_initialized()


def this_job() -> str:
    """The Ray of this process and its job there, for `BatchSpec.job`; "": it has none."""
    import ray

    return f"{cluster_id()}/{ray.get_runtime_context().get_job_id()}" if has_ray() else ""


def has_started(job: str, actor: Any) -> bool:
    """Whether an actor of this Ray belongs to a job: its id ends with the job's."""
    return actor_id(actor).endswith(job.partition("/")[2])


def coordinator_number(job: str) -> int:
    """The last part of the name of a job's coordinator; 0 is that of the cluster's."""
    return 1 + int.from_bytes(blake2b(job.encode(), digest_size=6).digest()) if job else 0
