"""What Ray knows about its nodes: their labels, which are draining, and which it may end.

Ray has no call that returns the limits of its autoscaler. So they are read on the head, from the
file that the autoscaler's process was started with. KubeRay's autoscaler runs in another container
and has no file: it counts as one that may end any worker.
"""

import asyncio
import contextlib
from pathlib import Path
from typing import Any

from raycons.runtime.cluster.eligibility import (
    GROUP,
    Autoscaler,
    Node,
    Selector,
    autoscaler_of,
    exclusions,
)
from raycons.runtime.cluster.ray_connection import shipping
from raycons.runtime.cluster.ray_connection.connecting import in_worker
from raycons.runtime.member.ray_support.lookup import (
    actor_names,
    call_in_thread,
    translate_ray_error,
)
from raycons.runtime.member.ray_support.portable import actor_options, portable
from raycons.runtime.ray_internals import gcs
from raycons.runtime.ray_internals.process import log_directory
from raycons.runtime.system import processes

ON_HEAD = "node:__internal_head__"  # a resource that Ray gives only to the node of its head
HEAD_S = 30.0  # for a task on the head

_FILE = "--autoscaling-config="


def ray_nodes() -> list[dict[str, Any]]:
    """Ray's nodes. Raises Unavailable if Ray does not answer."""
    import ray

    actor_names()  # `ray.nodes()` aborts a process that Ray's control plane no longer knows
    nodes: list[dict[str, Any]] = ray.nodes()  # type: ignore[no-untyped-call]
    return nodes


def run_on_head(kind: type, name: str, cluster: str, environment: dict[str, Any] | None) -> Any:
    """The lasting actor `name` of a cluster, which is started unless it exists. May block.

    The head is the one host without which Ray cannot continue anyway. If another host is cut off,
    Ray restarts its actors only after a minute.
    """
    import ray

    actor = ray.remote(portable(kind)).options(
        **actor_options(name),
        resources={ON_HEAD: 0.001},
        lifetime="detached",
        get_if_exists=True,
        runtime_env=environment or {},
    )
    try:
        return actor.remote(cluster)
    except (ray.exceptions.RayError, ConnectionError) as error:
        raise translate_ray_error(error) from error


async def excluded_nodes(selector: Selector | None) -> dict[str, str]:
    """The living nodes that may hold no replica, each with the reason. Raises Unavailable."""
    import ray

    nodes = [
        Node(each["NodeID"], each.get("Labels", {}), ON_HEAD in each["Resources"])
        for each in await call_in_thread(ray_nodes)
        if each["Alive"]
    ]
    if len(nodes) < 2:
        return exclusions(nodes, selector)
    here = ray.get_runtime_context().get_node_id() if in_worker() else None
    if any(node.is_head and node.id == here for node in nodes):  # as every supervisor is
        return await call_in_thread(_exclusions_on_head, nodes, selector)
    environment = shipping.worker_runtime_env() or {}
    head = ray.remote(
        num_cpus=0, max_retries=0, resources={ON_HEAD: 0.001}, runtime_env=environment
    )
    # Workers without raycons fail. Nothing is placed by this answer, only waited for.
    with contextlib.suppress(ray.exceptions.RayError, TimeoutError):
        async with asyncio.timeout(HEAD_S):
            task: Any = head(_exclusions_on_head)
            return dict(await task.remote(nodes, selector))
    return exclusions(nodes, selector)


def _exclusions_on_head(nodes: list[Node], selector: Selector | None) -> dict[str, str]:
    # A node has the label only if its type was known to the process that started it.
    types = {id: {GROUP: name} for id, name in gcs.node_types().items()}
    nodes = [node._replace(labels={**types.get(node.id, {}), **node.labels}) for node in nodes]
    draining = gcs.draining_nodes()
    return exclusions(nodes, selector, draining, find_autoscaler() if selector is None else None)


def find_autoscaler() -> Autoscaler | None:
    """The autoscaler, if there is one that may end workers. Call it on the head."""
    import yaml

    logs = log_directory()
    monitors = processes.with_argument(f"--logs-dir={logs}") if logs else []
    for arguments in map(processes.arguments, monitors):
        if not any(each.endswith("/monitor.py") for each in arguments):
            continue
        file = next((each.removeprefix(_FILE) for each in arguments if each.startswith(_FILE)), "")
        if not file:
            return None  # it only reports the load
        with contextlib.suppress(OSError, LookupError, TypeError, yaml.YAMLError):
            return autoscaler_of(yaml.safe_load(Path(file).expanduser().read_text()))
        return Autoscaler()
    return Autoscaler() if gcs.has_autoscaler() else None
