"""Lists clusters: the running ones, and those whose data is on a disk."""

import asyncio
import os
import platform
from collections.abc import Iterable
from pathlib import Path

import msgspec

from raycons.errors import ClusterNotFound
from raycons.runtime.cluster.deadline import with_deadline
from raycons.runtime.cluster.hosts import on_every_node
from raycons.runtime.cluster.markers import read_marker, recorded_root
from raycons.runtime.cluster.naming import is_valid_name, running_clusters, running_members
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.cluster.store_holders import LockHolder, format_time, lock_holder_of
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.store import directory
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.host import exists


class ClusterSummary(msgspec.Struct, frozen=True, kw_only=True):
    """A running cluster, or a stopped one that can be started again."""

    name: str
    state: str  # running | stopped | elsewhere: it runs in another Ray
    replicas: int  # on the disks that were searched, or running in memory
    size_bytes: int = 0  # their size on these disks
    since: float | None = None  # the Unix time at which this state began; None: unknown
    places: tuple[str, ...] = ()  # host:directory of each host with data
    holder: str = ""  # the program that runs it, if that is in another Ray

    def __str__(self) -> str:
        since = f" since {format_time(self.since)}" if self.since is not None else ""
        where = f"its data is in {', '.join(self.places)}" if self.places else "it has no data"
        if self.state == "elsewhere":
            return f"cluster {self.name!r} runs in another Ray: {self.holder}; {where}"
        return f"cluster {self.name!r} is {self.state}{since}; {where}"


class StoredCluster(msgspec.Struct, frozen=True, kw_only=True):
    """The data of a cluster on one host."""

    name: str
    host: str  # the host's id, because several Ray nodes may run on one host
    root: str  # the data root that contains it
    place: str  # the same in readable form
    replicas: int
    size_bytes: int
    opened: float  # Unix time at which a member last opened a store here
    written: float  # and of the last write
    holder: LockHolder | None  # the process that serves it in another Ray
    others: int  # how many other hosts have a part of it, as far as this one has recorded


def try_join_ray() -> bool:
    """Join the running Ray; return whether there is one. Raises ClusterError if it refuses."""
    try:
        join_ray("")
    except ClusterNotFound:
        return False
    return True


async def list_with_timeout(timeout_s: float, *, with_ray: bool) -> tuple[ClusterSummary, ...]:
    """Like `list_clusters`; also raises Unavailable if it takes longer than `timeout_s`."""
    async with with_deadline(timeout_s, "not every host reported its clusters; try again"):
        return await list_clusters(with_ray=with_ray)


async def list_clusters(*, with_ray: bool) -> tuple[ClusterSummary, ...]:
    """All clusters of the Ray that this process is connected to, or, without one, of this host.

    Raises Unavailable if Ray does not say which of them run.
    """
    if not with_ray:
        return summaries(await asyncio.to_thread(local_clusters), {})
    names = await call_in_thread(running_clusters)
    running = {name: len(await call_in_thread(running_members, name)) for name in names}
    answers = await on_every_node(_stored_task, ())
    return summaries((each for found in answers.values() for each in found or ()), running)


def summaries(
    stored: Iterable[StoredCluster], running: dict[str, int]
) -> tuple[ClusterSummary, ...]:
    """One summary for each name, from the data on hosts and the number of running members."""
    by_name: dict[str, dict[tuple[str, str], StoredCluster]] = {name: {} for name in running}
    for each in stored:
        by_name.setdefault(each.name, {})[each.host, each.root] = each
    return tuple(
        _summary(name, list(by_name[name].values()), running.get(name)) for name in sorted(by_name)
    )


def _summary(name: str, parts: list[StoredCluster], members: int | None) -> ClusterSummary:
    held = [part.holder for part in parts if part.holder is not None and not part.holder.orphaned]
    holding = [part for part in parts if part.replicas]
    if members is not None:
        state, since = "running", min((part.opened for part in holding), default=None)
    elif held:
        state, since = "elsewhere", min(holder.since for holder in held)
    else:
        state, since = "stopped", max((part.written for part in holding), default=None)
    return ClusterSummary(
        name=name,
        state=state,
        replicas=sum(part.replicas for part in parts) or members or 0,
        size_bytes=sum(part.size_bytes for part in parts),
        since=since,
        places=tuple(part.place for part in holding),
        holder=str(held[0]) if held and members is None else "",
    )


def local_clusters() -> list[StoredCluster]:
    """The clusters on this host: in its default data root, and where its markers point."""
    root = directory.default_root()
    try:
        names = sorted(
            path.name for path in root.iterdir() if path.is_dir() and is_valid_name(path.name)
        )
    except FileNotFoundError, NotADirectoryError:
        return []
    except PermissionError as error:  # it is another user's
        raise store_error(error, root) from error
    return [found for name in names if (found := local_cluster(name)) is not None]


def local_cluster(name: str, path: str | None = None) -> StoredCluster | None:
    """The data of one cluster on this host, in `path` or where its marker points; None: nothing."""
    marker, root = read_marker(name), recorded_root(name, path)
    paths = [
        found.path
        for found in directory.find(root, name)
        if (found.identity is None or found.identity.retired is None)
        # Without a marker and settings, the store belongs to a synod (`runtime.single_paxos`).
        and (marker is not None or exists(found.path / directory.SETTINGS))
    ]
    if marker is None and not paths:
        return None
    host = directory.host_id(root) if paths else ""
    files = [file for path in paths for file in _files(path)]
    locks = [file.st_mtime for path in paths for file in _files(path, directory.LOCK)]
    holders = (lock_holder_of(path) for path in paths)
    return StoredCluster(
        name=name,
        host=host,
        root=str(root),
        place=f"{platform.node()}:{root / name}",
        others=len({*(marker.hosts if marker is not None else ())} - {host}),
        replicas=len(paths),
        size_bytes=sum(file.st_blocks * 512 for file in files),
        opened=min(locks, default=0.0),
        written=max((file.st_mtime for file in files), default=0.0),
        holder=next((holder for holder in holders if holder is not None), None),
    )


def _files(path: Path, pattern: str = "**/*") -> list[os.stat_result]:
    found = []
    for file in path.glob(pattern):
        try:
            found.append(file.stat())
        except OSError:
            continue  # compacted away meanwhile
    return found


def _stored_task(node: str) -> list[StoredCluster]:
    return local_clusters()
