"""Finds the Ray actor that runs a durable actor, and starts it if there is none."""

import contextlib
from typing import Any

import raycons
from raycons.features.autostart import (
    NAMESPACE,
    load_starter,
    program_key,
    ray_name,
    running_programs,
)
from raycons.runtime.cluster.ray_connection.connecting import join_ray


def running_host(cluster: str, name: str, oldest: int = 0) -> Any:
    """The Ray actor with the newest version of a durable actor, or None if none runs."""
    import ray

    for version in sorted(running_programs(cluster).get(name, ()), reverse=True):
        if version >= oldest:
            with contextlib.suppress(ValueError):  # it has ended
                return ray.get_actor(ray_name(cluster, name, version), namespace=NAMESPACE)
    return None


def find_host(cluster: str, name: str, oldest: int = 0) -> Any:
    """The Ray actor of a durable actor, which is started if it does not run.

    Returns None if the actor does not exist, or only in a version before `oldest`.
    """
    join_ray(cluster)
    running = running_host(cluster, name, oldest)
    if running is not None:
        return running
    with raycons.connect(cluster) as handle:
        function = handle.kv().get(program_key(name))
    if function is None:
        return None
    start: Any = load_starter(cluster, function)  # a method of the durable class
    version, _ = start.__self__.__durable__
    return start()._host if version >= oldest else None
