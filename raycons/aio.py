"""The asyncio API. It mirrors `raycons`, with `await`.

    from raycons import aio

    cluster = await aio.start("prod", replicas=3)
    kv = cluster.kv()
    await kv.put("jobs/42", b"queued")

Import exceptions and plain data types, such as `Entry`, from `raycons`.
"""

from __future__ import annotations

import asyncio
import importlib
import os
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Literal

from raycons.arguments import check_seconds
from raycons.config import MemberSettings, RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import Conflict
from raycons.features.api.arguments import check_start
from raycons.features.api.handle import AsyncCluster, connect_cluster
from raycons.features.api.lifecycle import (
    prepare_restore,
    prepare_start,
    stop_cluster,
    stop_without_ray,
)
from raycons.features.archive.settings import ArchiveSettings, archive_to_destroy
from raycons.features.backups.saving import Progress
from raycons.features.etcd.settings import EtcdSettings
from raycons.features.kv.handle import AsyncKv, AsyncTxn
from raycons.features.kv.watch import AsyncWatch
from raycons.features.locks.handles import AsyncElection, AsyncLock, AsyncRwLock
from raycons.features.locks.lease import AsyncLease
from raycons.features.once.handle import AsyncOnce
from raycons.features.queues import AsyncItem, AsyncItems, AsyncQueue, AsyncTicket
from raycons.features.rate_limits.handles import AsyncLimiter, AsyncReservation
from raycons.features.state_machine.handles import AsyncStateMachine
from raycons.features.transactions.interface import TIMEOUT_S, backoff_delays, check_psycopg
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.eligibility import Hosts
from raycons.runtime.cluster.listing import ClusterSummary, list_with_timeout, try_join_ray
from raycons.runtime.cluster.naming import check_name
from raycons.runtime.cluster.ray_connection.connecting import (
    check_not_in_worker,
    join_or_start_ray,
    join_ray,
)
from raycons.runtime.cluster.ray_connection.ray_client import refuse_extra_client
from raycons.runtime.cluster.settings import Protocol, Reads, Storage, TransportKind
from raycons.runtime.cluster.start_notice import StartNotice
from raycons.runtime.forks import refuse_fork
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.single_paxos.arguments import check_timeout, settings_of_synod
from raycons.runtime.single_paxos.handle import (
    AsyncAcceptor,
    AsyncLearner,
    AsyncProposer,
    AsyncSynod,
)
from raycons.runtime.single_paxos.lifecycle import start_synod
from raycons.runtime.store.host import absolute_root

if TYPE_CHECKING:
    from raycons.features.jobs.input_files.listing import Compare, Files, Source
    from raycons.features.jobs.map_batches.handle import AsyncFileJob
    from raycons.features.jobs.maps.handle import AsyncJob
    from raycons.features.jobs.maps.running.checkpoints import AsyncUnit
    from raycons.features.transactions.transaction import AsyncTransaction as AsyncTransaction  # noqa: PLC0414


# `AsyncTransaction` needs psycopg, which `from raycons.aio import *` must not.
__all__ = [
    "AsyncAcceptor",
    "AsyncCluster",
    "AsyncElection",
    "AsyncFileJob",
    "AsyncItem",
    "AsyncItems",
    "AsyncJob",
    "AsyncKv",
    "AsyncLearner",
    "AsyncLease",
    "AsyncLimiter",
    "AsyncLock",
    "AsyncOnce",
    "AsyncProposer",
    "AsyncQueue",
    "AsyncReservation",
    "AsyncRwLock",
    "AsyncStateMachine",
    "AsyncSynod",
    "AsyncTicket",
    "AsyncTxn",
    "AsyncUnit",
    "AsyncWatch",
    "clusters",
    "connect",
    "current_unit",
    "files",
    "preview",
    "restore",
    "start",
    "stop",
    "synod",
    "transact",
    "transaction",
]

# These names are imported at their first use, since only some programs need their modules.
_MODULE_OF = {
    "AsyncJob": "raycons.features.jobs.maps.handle",
    "AsyncFileJob": "raycons.features.jobs.map_batches.handle",
    "AsyncUnit": "raycons.features.jobs.maps.running.checkpoints",
    "AsyncTransaction": "raycons.features.transactions.transaction",
}


def __getattr__(name: str) -> Any:
    if name in _MODULE_OF:
        return getattr(importlib.import_module(_MODULE_OF[name]), name)
    raise AttributeError(f"module 'raycons.aio' has no attribute {name!r}")


async def start(
    name: str,
    *,
    state_machine: object = None,
    version: int | None = None,
    replicas: int | None = None,
    storage: Storage | None = None,
    protocol: Protocol | None = None,
    quorums: QuorumSystem | None = None,
    roles: Roles | None = None,
    transport: TransportKind | None = None,
    reads: Reads | None = None,
    path: str | os.PathLike[str] | None = None,
    port_range: tuple[int, int] | None = None,
    fault_injection: bool | None = None,
    repair_grace: float | None = None,
    raft: RaftSettings | None = None,
    member: MemberSettings | None = None,
    hosts: Hosts | None = None,
    etcd: int | EtcdSettings | None = None,
    archive: str | os.PathLike[str] | ArchiveSettings | Literal[False] | None = None,
    client: ClientSettings | None = None,
    machines: int = 1,
    timeout: float = 60.0,
) -> AsyncCluster:
    """Create, resume or find the cluster `name`; see `raycons.start`."""
    settings, open_cluster = prepare_start("raycons.aio.start", **locals())
    with StartNotice(name):
        await _join_in_thread(join_or_start_ray, name, settings.path)
        return await open_cluster()


async def restore(
    file: str | os.PathLike[str],
    name: str | None = None,
    *,
    replicas: int | None = None,
    storage: Storage | None = None,
    path: str | os.PathLike[str] | None = None,
    machines: int = 1,
    timeout: float = 60.0,
    progress: Progress | None = None,
) -> AsyncCluster:
    """Create a cluster from a backup; see `raycons.restore`."""
    open_cluster = prepare_restore("raycons.aio.restore", **locals())
    await _join_in_thread(join_or_start_ray)
    return await open_cluster()


async def connect(
    name: str, *, client: ClientSettings | None = None, timeout: float = 60.0
) -> AsyncCluster:
    """Connect to the running cluster `name`; see `raycons.connect`."""
    refuse_fork("raycons.aio.connect")
    check_name(name)
    timeout, client = check_start(timeout, client)
    await _join_in_thread(join_ray, name)
    return await connect_cluster(name, client, timeout_s=timeout)


async def stop(
    name: str,
    *,
    destroy: bool = False,
    path: str | os.PathLike[str] | None = None,
    archive: str | os.PathLike[str] | ArchiveSettings | None = None,
    timeout: float = 600.0,
) -> None:
    """Stop the cluster `name`; see `raycons.stop`."""
    refuse_fork("raycons.aio.stop")
    check_not_in_worker("raycons.aio.stop")
    check_name(name)
    root, timeout = absolute_root(path), check_seconds("timeout", timeout)
    url = archive_to_destroy(archive, destroy=destroy)
    if await _join_in_thread(stop_without_ray, name, destroy=destroy, path=root, archive=url):
        return
    await stop_cluster(name, destroy=destroy, path=root, timeout_s=timeout, archive=url)


async def clusters(*, timeout: float = 600.0) -> tuple[ClusterSummary, ...]:
    """List the clusters that are running or have data here; see `raycons.clusters`."""
    refuse_fork("raycons.aio.clusters")
    return await list_with_timeout(timeout, with_ray=await _join_in_thread(try_join_ray))


async def synod(
    acceptors: int = 5,
    proposers: int = 2,
    learners: int = 1,
    *,
    quorums: QuorumSystem | None = None,
    codec: Any = "bytes",
    path: str | os.PathLike[str] | None = None,
    loss: float = 0.0,
    delay: tuple[float, float] = (0.0, 0.0),
    timeout: float = 60.0,
) -> AsyncSynod[Any]:
    """Start single-decree Paxos: actors that choose a single value; see `raycons.synod`."""
    refuse_fork("raycons.aio.synod")
    check_not_in_worker("raycons.aio.synod")
    settings = settings_of_synod(
        acceptors=acceptors,
        proposers=proposers,
        learners=learners,
        quorums=quorums,
        path=path,
        loss=loss,
        delay=delay,
    )
    timeout = check_timeout(timeout)
    used = codec_named(codec)
    await _join_in_thread(join_or_start_ray)
    return await start_synod(settings, used, timeout)


async def transact[T](
    function: Callable[[AsyncTransaction], Awaitable[T]],
    cluster: AsyncCluster,
    /,
    *,
    timeout: float = TIMEOUT_S,
    **databases: Any,
) -> T:
    """Run an async function in a transaction until it commits; see `raycons.transact`."""
    pause_s = backoff_delays()
    while True:
        try:
            async with transaction(cluster, timeout=timeout, **databases) as t:
                return await function(t)
        except Conflict:
            await asyncio.sleep(next(pause_s))


async def files(
    source: Source, *, compare: Compare = "metadata", timeout: float | None = None
) -> Files:
    """List files in a thread, as the inputs of `cluster.map`; see `raycons.files`."""
    from raycons.features.jobs.input_files import listing

    return await asyncio.to_thread(listing.files, source, timeout=timeout, compare=compare)


async def preview(
    function: Callable[..., Any],
    inputs: Source,
    rows: int = 20,
    *,
    timeout: float | None = None,
    **options: Any,
) -> Any:
    """Try a function on the first rows, in a thread; see `raycons.preview`."""
    from raycons.features.jobs.map_batches.preview import preview

    return await asyncio.to_thread(preview, function, inputs, rows, timeout=timeout, **options)


def current_unit() -> AsyncUnit:
    """Return the current unit from inside a job's coroutine; see `raycons.current_unit`."""
    from raycons.features.jobs.maps.running.checkpoints import AsyncUnit, current_call

    return AsyncUnit(*current_call())


def transaction(
    cluster: AsyncCluster, /, *, timeout: float = TIMEOUT_S, **databases: Any
) -> AsyncTransaction:
    """Begin a transaction across multiple databases; see `raycons.transaction`.

    Accepts psycopg 3 async connections and pools. Cancellation during the commit is deferred until
    the commit finishes.
    """
    check_psycopg()
    from raycons.features.transactions.transaction import AsyncTransaction

    return AsyncTransaction(cluster, databases, timeout)


async def _join_in_thread[**P, T](join: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    refuse_extra_client()  # only this thread sees the connection that the caller has chosen
    return await asyncio.to_thread(join, *arguments, **named)
