"""The hosts of a Ray cluster, and the stores of a raycons cluster on them.

Ray's node ids change with every start of Ray, so a host has an id of its own, in a file in its data
root. A short task on each living node reads it, and the stores beside it, without opening them.
"""

import asyncio
import contextlib
import logging
import os
import platform
import shutil
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from raycons.config import SMALL_WINDOW
from raycons.errors import ClusterError, StoreError, StoreFormatMismatch, StoreLocked
from raycons.runtime.cluster.markers import (
    ClusterMarker,
    can_write_marker,
    data_root,
    read_marker,
    remove_marker,
    write_marker,
)
from raycons.runtime.cluster.ray_connection import shipping
from raycons.runtime.cluster.ray_connection.connecting import in_worker, unwrap_ray_error
from raycons.runtime.cluster.ray_connection.nodes import excluded_nodes, ray_nodes
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.start_notice import waits_for
from raycons.runtime.cluster.store_holders import (
    LockHolder,
    kill_orphan,
    lock_holder_of,
    remove_cluster_lock,
)
from raycons.runtime.green_threads import Executor
from raycons.runtime.member.ray_support.lookup import call_in_thread, ray_connection_id
from raycons.runtime.member.ray_support.portable import on_node
from raycons.runtime.member.spec import FIXED_WINDOW, with_default_window
from raycons.runtime.store import directory
from raycons.runtime.store.clones import has_stores, host_id_location, renew_host_id
from raycons.runtime.store.free_space import why_unwritable
from raycons.runtime.store.host import exists
from raycons.runtime.transport.resolving import probe
from raycons.util.tasks import first_completed

log = logging.getLogger(__name__)

TASK_S = 30.0  # a node that has not run a short task by then is left out
INSTALL_S = 300.0  # for a node that has only Ray to install what raycons needs
CONNECT_S = 2.0  # a host that accepts no connection within this time is cut off, or down
_HERE = Executor(1, "look-here")  # a hung disk blocks only this one thread
UNLOCK_S = 5.0  # how long a process that is ending may still hold a store


class StoreReport(msgspec.Struct, frozen=True, kw_only=True):
    """A store of the cluster on a host's disk."""

    path: str
    id: int = 0  # 0: its identity is unreadable
    uuid: str = ""
    nonce: int = 0
    retired: str = ""
    problem: str = ""  # why its identity is unreadable
    other_format: bool = False  # because another release wrote it
    settings: ClusterSettings | None = None  # the settings that it was created with
    secret: bytes = b""  # of the last start; an earlier release did not keep it
    holder: LockHolder | None = None  # the process that serves it in another Ray on that host


class HostReport(msgspec.Struct, frozen=True, kw_only=True):
    """A living host."""

    host: str  # its own id; "" if it has no usable data root
    node: str  # the current Ray id of the node
    hostname: str
    root: str
    stores: tuple[StoreReport, ...] = ()
    problem: str = ""  # why it cannot hold a new store
    elsewhere: str = ""  # its default data root, if it has stores of the name but is not `root`
    # Its record of the cluster, which may have its data elsewhere.
    marker: ClusterMarker | None = None
    remembers: bool = False  # whether it can record clusters
    silent: bool = False  # it did not report its stores, and may have some
    place: str = ""  # identifies its data root: clones of a host share the host id, but not this
    occupied: bool = False  # whether any cluster has a store there
    excluded: str = ""  # why it may get no replica, such as "is a spot host", or its `problem`


def look_here(cluster: str, path: str | None, node: str) -> HostReport:
    """Report on the host that this runs on."""
    root = data_root(path)
    report = partial(HostReport, node=node, hostname=platform.node(), root=str(root))
    try:
        host = directory.host_id(root)
        directory.check_local_file_system(root)
        place = host_id_location(root)
    except StoreError as error:
        return report(host="", problem=str(error), marker=read_marker(cluster))
    unwritable = why_unwritable(root / cluster if os.path.isdir(root / cluster) else root)
    return report(
        host=host,
        stores=tuple(_report(found) for found in directory.find(root, cluster)),
        elsewhere=_other_root(cluster, root),
        marker=read_marker(cluster),
        remembers=can_write_marker(),
        place=place,
        occupied=has_stores(root),
        problem=unwritable,
        excluded=unwritable,
    )


def _other_root(cluster: str, root: Path) -> str:
    usual = directory.default_root()
    return str(usual) if usual != root and directory.find(usual, cluster) else ""


def _report(found: directory.FoundStore) -> StoreReport:
    if found.identity is None:
        return StoreReport(
            path=str(found.path),
            problem=str(found.problem),
            other_format=isinstance(found.problem, StoreFormatMismatch),
            holder=lock_holder_of(found.path),
        )
    settings, secret = None, b""
    with contextlib.suppress(OSError, msgspec.MsgspecError):
        settings = decode_settings((found.path / directory.SETTINGS).read_bytes())
    with contextlib.suppress(OSError):
        secret = (found.path / directory.SECRET).read_bytes()
    return StoreReport(
        path=str(found.path),
        id=found.identity.replica,
        uuid=found.identity.cluster_id,
        nonce=found.identity.nonce,
        retired=found.identity.retired or "",
        settings=settings,
        secret=secret,
        holder=lock_holder_of(found.path),
    )


def destroy_here(cluster: str, path: str | None, uuid: str) -> list[str]:
    """Delete the stores of the cluster, then its marker, from this host; return the deleted paths.

    `uuid`: only the stores of this cluster; "": all under the name, even unreadable ones.
    """
    root = data_root(path)
    removed = []
    for found in directory.find(root, cluster):
        identity = found.identity
        if uuid and (identity is None or identity.cluster_id != uuid):
            continue
        try:
            if identity is not None and identity.retired is None:
                _open_for_removal(root, cluster, identity.replica).destroy()
            else:
                directory.remove(found.path)
        except StoreError:
            if exists(found.path):
                raise
            continue  # another Ray node on this host was faster
        removed.append(str(found.path))
    if not uuid:
        remove_cluster_lock(cluster)
        shutil.rmtree(root / cluster / directory.SET_ASIDE, ignore_errors=True)
    marker = remove_marker(cluster, path, uuid)
    if marker:
        removed.append(marker)
    with contextlib.suppress(OSError):
        (root / cluster).rmdir()
    return removed


def _open_for_removal(root: Path, cluster: str, id: int) -> directory.MemberDirectory:
    deadline = time.monotonic() + UNLOCK_S
    while True:
        try:
            return directory.open(root, cluster, id, allow_network_file_system=True)
        except StoreLocked:
            if kill_orphan(directory.replica_path(root, cluster, id)):
                continue
            if time.monotonic() >= deadline:
                raise
            time.sleep(0.05)


def encode_settings(settings: ClusterSettings) -> bytes:
    """Settings in the form in which they are stored beside a store."""
    fields = msgspec.structs.asdict(settings)
    if settings.raft.max_inflight_messages == SMALL_WINDOW:
        fields[FIXED_WINDOW] = True
    return msgspec.json.encode(fields)


def decode_settings(raw: bytes) -> ClusterSettings:
    """The inverse of `encode_settings`; raises msgspec.MsgspecError."""
    settings = msgspec.json.decode(raw, type=ClusterSettings)
    return msgspec.structs.replace(settings, raft=with_default_window(settings.raft, raw))


async def on_every_node(function: Callable[..., Any], arguments: Sequence[Any]) -> dict[str, Any]:
    """Run `function(*arguments, node)` on each living node; None for a node without an answer.

    Ray counts a host that was cut off as alive for a minute, so this does not wait for hosts that
    accept no connection. Workers that cannot import raycons get it from this process (`shipping`).
    """
    try:
        return await on_nodes(function, arguments)
    except RuntimeError as error:
        if not shipping.lacks_raycons(error):
            raise
    await install_raycons()
    return await on_nodes(function, arguments)


async def install_raycons() -> None:
    """Install this process's raycons, with its dependencies, for the workers of every node.

    Raises ClusterError if that fails.
    """
    bare = await on_nodes(shipping.missing_packages_task(), ())
    log.info("event=raycons-sent nodes=%d bare=%d", len(bare), sum(map(bool, bare.values())))
    waits_for(None, "Ray to install raycons on its nodes")
    await asyncio.to_thread(shipping.upload_raycons, with_packages=any(bare.values()))
    await on_nodes(shipping.noop_task(), (), timeout_s=INSTALL_S)


async def on_nodes(
    function: Callable[..., Any],
    arguments: Sequence[Any],
    only: Collection[str] | None = None,
    timeout_s: float | None = None,
) -> dict[str, Any]:
    """As `on_every_node`, but without installing raycons. `only` selects the nodes."""
    import ray

    alive = [node for node in await call_in_thread(ray_nodes) if node["Alive"]]
    if only is not None:
        alive = [node for node in alive if node["NodeID"] in only]
    nodes = [node["NodeID"] for node in alive]
    # A driver may see another disk, or another RAYCONS_HOME, than the workers of its node.
    here = ray.get_runtime_context().get_node_id() if in_worker() else None
    # The tasks that a worker starts inherit its environment.
    environment = shipping.worker_runtime_env() if here is None else None
    # Ray's own retries could come long after this call has given up, and destroy a new cluster.
    task = ray.remote(num_cpus=0, max_retries=0, runtime_env=environment or {})(function)

    async def ask(node: str) -> Any:
        if node == here:  # saves a new process, which takes longer than all its work
            return await asyncio.wrap_future(_HERE.submit(function, *arguments, node))
        for _ in range(3):  # Ray may lose a call, so `function` must be idempotent
            with contextlib.suppress(ray.exceptions.WorkerCrashedError):
                return await task.options(**on_node(node)).remote(*arguments, node)
        return None

    async def run(raylet: Mapping[str, Any]) -> Any:
        node = raylet["NodeID"]
        try:
            return await first_completed(ask(node), _watch_raylet(raylet, timeout_s or TASK_S))
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None  # the function's own error
        except ray.exceptions.RuntimeEnvSetupError as error:
            raise ClusterError(f"Ray's node {node} cannot run raycons: {error}") from None
        except ray.exceptions.RayError:
            return None  # the node has left, or is leaving

    return dict(zip(nodes, await asyncio.gather(*map(run, alive)), strict=True))


async def _watch_raylet(node: Mapping[str, Any], timeout_s: float) -> None:
    """Return as soon as the node's raylet accepts no connection, or else after `timeout_s`."""
    with contextlib.suppress(OSError):  # also a TimeoutError
        async with asyncio.timeout(timeout_s):
            if not ray_connection_id():
                await asyncio.Future()  # with Ray Client, this process reaches only the head
            while True:
                async with asyncio.timeout(CONNECT_S):
                    await probe(node["NodeManagerAddress"], node["NodeManagerPort"])
                await asyncio.sleep(CONNECT_S)


async def inspect_hosts(cluster: str, settings: ClusterSettings) -> list[HostReport]:
    """All living hosts, with one report for each host id, in a stable order.

    A cluster in memory has no data root: each node counts as a host, with Ray's id. Data on disk
    under its name is reported nonetheless, because the cluster must not start beside that.
    """
    answers = await on_every_node(look_here, (cluster, settings.path))
    reports = [answer or _unresponsive_report(node) for node, answer in answers.items()]
    if settings.storage == "memory":
        reports = [
            it if it.silent else msgspec.structs.replace(it, host=it.node, problem="", excluded="")
            for it in reports
        ]
    if len(reports) > 1 or settings.hosts:
        why = await excluded_nodes(settings.hosts)
        reports = [
            msgspec.structs.replace(it, excluded=why.get(it.node, it.excluded)) for it in reports
        ]
    if settings.storage == "memory":
        return reports
    by_host: dict[str, HostReport] = {}
    for report in sorted(
        await _with_unique_ids(reports, settings.path),
        key=lambda each: (not each.stores, each.excluded),
    ):
        by_host.setdefault(report.host or report.node, report)
    return list(by_host.values())


def usable(hosts: Sequence[HostReport]) -> list[str]:
    """The ids of the hosts that can and may get a replica, in order."""
    return sorted(host.host for host in hosts if host.host and not host.excluded)


def ineligible(hosts: Sequence[HostReport]) -> list[str]:
    """The ids of the hosts that could hold a replica, but may not (see `eligibility`)."""
    return [host.host for host in hosts if host.excluded and not host.problem]


def why_unusable(hosts: Sequence[HostReport]) -> str:
    """The other hosts in words, each reason once; "" if there are none."""
    names: dict[str, list[str]] = {}
    for host in hosts:
        if host.excluded or not host.host:
            why = f" {host.excluded}" if host.excluded else f": {host.problem}"
            names.setdefault(why, []).append(host.hostname)
    return "; ".join(
        f"{first}{f' (like {len(others)} more)' if others else ''}{why}"
        for why, (first, *others) in names.items()
    )


async def _with_unique_ids(reports: Sequence[HostReport], path: str | None) -> list[HostReport]:
    """The same reports, after each clone got an id of its own."""
    shared = cloned_hosts(reports)
    if not shared:
        return [*reports]
    log.warning("event=host-id-shared nodes=%s", shared)
    renewed = await on_every_node(_renew_task, (path, shared))
    hosts = {each.place: renewed.get(each.node) for each in reports if each.node in shared}
    return [
        msgspec.structs.replace(each, host=hosts.get(each.place) or each.host) for each in reports
    ]


def cloned_hosts(reports: Sequence[HostReport]) -> dict[str, str]:
    """The hosts that need a new host id: one Ray node of each -> the id that it shares.

    Hosts with stores keep the shared id; if none has a store, the first host keeps it.
    """
    places: dict[str, dict[str, HostReport]] = {}
    for report in reports:
        if report.host:
            places.setdefault(report.host, {}).setdefault(report.place, report)
    needy: dict[str, str] = {}
    for alike in places.values():
        ranked = sorted(alike.values(), key=lambda each: (not each.occupied, each.place))
        needy |= {each.node: each.host for each in ranked[1:] if not each.occupied}
    return needy


def _renew_task(path: str | None, shared: Mapping[str, str], node: str) -> str:
    """The new id of the host; "" if the task is for another host, or fails."""
    if node not in shared:
        return ""
    try:
        return renew_host_id(data_root(path), shared[node])
    except StoreError:
        return ""


def _unresponsive_report(node: str) -> HostReport:
    problem = "it did not report its stores"
    return HostReport(host="", node=node, hostname=node, root="", problem=problem, silent=True)


async def destroy_everywhere(cluster: str, path: str | None, uuid: str = "") -> list[str]:
    """Run `destroy_here` on every living host, and return the deleted paths.

    Raises ClusterError if a living host did not answer.
    """
    removed = await on_every_node(_destroy_task, (cluster, path, uuid))
    if silent := [node for node, paths in removed.items() if paths is None]:
        alive = {node["NodeID"] for node in await call_in_thread(ray_nodes) if node["Alive"]}
        if still := alive.intersection(silent):
            raise ClusterError(
                f"Ray's nodes {', '.join(sorted(still))} did not confirm that they deleted the "
                f"data of cluster {cluster!r}; destroy it again once they respond"
            )
    return [path for paths in removed.values() for path in paths or ()]


def _destroy_task(cluster: str, path: str | None, uuid: str, node: str) -> list[str]:
    return destroy_here(cluster, path, uuid)


async def kill_orphans_everywhere(cluster: str, path: str | None) -> None:
    """End the members of dead Rays that still hold stores of the cluster, on every living host."""
    await on_every_node(_end_orphans_task, (cluster, path))


def _end_orphans_task(cluster: str, path: str | None, node: str) -> None:
    for found in directory.find(data_root(path), cluster):
        if kill_orphan(found.path):
            log.warning("event=orphan-ended store=%s", found.path)


async def write_markers(marker: ClusterMarker) -> dict[str, str]:
    """Let every living host record the cluster, as `write_marker`.

    Returns the nodes that did not, with the reasons.
    """
    answers = await on_every_node(_mark_task, (marker,))
    untold = {node: why or "it did not respond" for node, why in answers.items() if why != ""}
    for node, why in untold.items():
        log.warning("event=not-marked cluster=%s node=%s why=%s", marker.name, node, why)
    return untold


def _mark_task(marker: ClusterMarker, node: str) -> str:
    return write_marker(marker)
