"""Lists, finds, restarts and deletes durable actors."""

import contextlib
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from raycons.arguments import check_seconds
from raycons.errors import Unavailable
from raycons.features.api.blocking import Cluster, connect
from raycons.features.api.handle import AsyncCluster
from raycons.features.autostart import (
    NAMESPACE,
    kill_program,
    load_starter,
    program_key,
    ray_name,
    running_programs,
)
from raycons.features.durable_actors.storage import (
    ActorMetadata,
    actor_prefix,
    list_metadata,
    metadata_page,
)
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.util.tasks import wait_until

REPLY_TIMEOUT_S = 10.0  # how long a process may take to answer before it is killed


class DurableActorInfo(NamedTuple):
    """A durable actor."""

    name: str
    kind: str  # its class
    running: bool  # or starting, in the current Ray
    host: str  # where it runs or last ran
    pid: int
    epoch: int  # the number of starts
    size_bytes: int  # of the stored state


def actors(cluster: Cluster) -> list[DurableActorInfo]:
    """All durable actors of a cluster, by name."""
    running = running_programs(cluster.name)
    kv = cluster.kv()
    return [
        DurableActorInfo(
            name,
            head.kind,
            name in running,
            head.host,
            head.pid,
            head.epoch,
            sum(len(entry.key) + len(entry.value or b"") for entry in kv.scan(actor_prefix(name))),
        )
        for name, head in list_metadata(kv).items()
    ]


class ActorProcess(NamedTuple):
    """Where a durable actor runs, or last ran."""

    name: str
    kind: str  # its class
    running: bool
    host: str
    pid: int
    starts: int


async def actor_page(cluster: AsyncCluster, start: str, limit: int) -> list[ActorProcess]:
    """The first durable actors from the name `start` on. Unlike `actors`, it takes bounded work."""
    found = await metadata_page(cluster.kv(), start, limit)
    running = await call_in_thread(running_programs, cluster.name) if found else {}
    return [
        ActorProcess(name, head.kind, name in running, head.host, head.pid, head.epoch)
        for name, head in found.items()
    ]


def restart_actor(name: str, *, cluster: str = "default", timeout: float = 60.0) -> bool:
    """Kill a durable actor's process and restart it from its stored state.

    This also unblocks an actor that is stuck in a method: that call fails without changing
    anything, and the calls queued behind it run. Returns whether the actor exists. Raises
    Unavailable if it has not started after `timeout` seconds.
    """
    timeout = check_seconds("timeout", timeout)
    deadline = time.monotonic() + timeout
    with connect(cluster, timeout=timeout) as handle:
        before = _start_count(handle, name, deadline)
        if not before:
            return False
        if not _request_exit(cluster, name):
            kill_program(cluster, name)
            _await(lambda: name not in running_programs(cluster), deadline, name)
            find_host(cluster, name)
        _await(lambda: _start_count(handle, name, deadline) > before, deadline, name)
    return True


def _request_exit(cluster: str, name: str) -> bool:
    """Ask the actor's process to end; returns whether it does, so that Ray starts another."""
    import ray

    host = running_host(cluster, name)
    if host is None:
        return False
    try:
        ray.get(host.leave.options(max_task_retries=0).remote(), timeout=REPLY_TIMEOUT_S)
    except ray.exceptions.RayError:  # nothing runs in it
        return False
    return True


def _await(condition: Callable[[], bool], deadline: float, name: str) -> None:
    if not wait_until(condition, deadline - time.monotonic(), 0.05):
        raise Unavailable.timed_out(f"durable actor {name!r} has not restarted yet")


def _start_count(cluster: Cluster, name: str, deadline: float) -> int:
    """How often a durable actor has started; 0 if it does not exist."""
    head = cluster.kv().get(
        actor_prefix(name) + b"head", timeout=max(0.001, deadline - time.monotonic())
    )
    return 0 if head is None else msgspec.msgpack.decode(head, type=ActorMetadata).epoch


def delete(cluster: Cluster, name: str) -> bool:
    """End a durable actor and delete its state; returns whether it existed."""
    kill_program(cluster.name, name)  # a copy that survives this cannot commit without the head
    kv = cluster.kv()
    txn = kv.txn().then(kv.op.delete(program_key(name)))
    deleted = txn.then(kv.op.delete_range(prefix=actor_prefix(name))).commit().results[1]
    return bool(deleted)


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
    with connect(cluster) as handle:
        function = handle.kv().get(program_key(name))
    if function is None:
        return None
    start: Any = load_starter(cluster, function)  # a method of the durable class
    version, _ = start.__self__.__durable__
    return start()._host if version >= oldest else None
