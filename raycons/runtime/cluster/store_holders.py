"""Finds the process that holds a store, or a whole cluster, on this host: an actor of another Ray,
living or orphaned.

A store's `lock` names the process that holds it. In another container this number is not valid,
and another process may have it by now. So only a process with that very file open counts as the
holder. If the holder is invisible from here, the member fails to open the store and reports it.

The cluster's supervisor holds such a lock beside the stores. So two Rays never create the same
cluster at once. Clusters in memory have no lock: each Ray has its own.

A member whose raylet is gone is an orphan: no Ray can reach it again. It ends by itself
(`member.ray_support.raylet`), unless it has an earlier release, is stopped, or runs on a kernel
without that feature.
"""

import contextlib
import os
import select
import signal
import time
from pathlib import Path
from textwrap import shorten

import msgspec

from raycons.errors import BadArgument, ClusterHeld, StoreError, StoreLocked
from raycons.runtime.cluster.markers import recorded_root
from raycons.runtime.member.ray_support.raylet import RAYLET_PID, is_raylet, raylet_of
from raycons.runtime.store.directory import LOCK, default_root, find, replica_path, take_lock
from raycons.runtime.store.host import make_directory
from raycons.runtime.system import processes

END_S = 5.0  # for an orphan to end after it was killed
WRITE_S = 0.05  # for a process that has just taken a lock to write its number


class LockHolder(msgspec.Struct, frozen=True, kw_only=True):
    """A process that serves a store or a cluster, and belongs to another Ray than the caller."""

    pid: int
    since: float  # Unix time at which it locked the store
    orphaned: bool = False  # its Ray node is dead
    ray: str = ""  # the address of its Ray
    program: str = ""  # the command that started that Ray, if it still runs
    program_pid: int = 0

    def __str__(self) -> str:
        if self.program:
            return f"process {self.program_pid} ({self.program}), since {format_time(self.since)}"
        return f"the Ray at {self.ray} (process {self.pid}), since {format_time(self.since)}"


def format_time(at: float) -> str:
    """A Unix time in readable form."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at))


def cluster_held_error(cluster: str, host: str, holder: LockHolder) -> ClusterHeld:
    """The error for a cluster that already runs in another Ray."""
    return ClusterHeld(
        f"cluster {cluster!r} runs in another Ray on {host}: {holder}. To use it, disconnect this "
        "program from Ray if it is connected (ray.shutdown()), and join that one "
        f"(RAY_ADDRESS={holder.ray}); or stop the cluster there first. Nothing was changed"
    )


def lock_cluster(cluster: str) -> int | None:
    """Keep other Rays on this host from running the cluster, until this process ends or closes the
    returned file.

    It goes on without the lock if this Ray has it already, as in a supervisor that is ending, or if
    the disk has no place for it. Raises ClusterHeld if another living Ray has it.
    """
    place = _lock_path(cluster)
    with contextlib.suppress(OSError, StoreError):
        make_directory(place)
        try:
            return take_lock(place)
        except StoreLocked:
            time.sleep(WRITE_S)
    check_not_held(cluster)
    return None


def check_not_held(cluster: str) -> None:
    """Raise ClusterHeld if another living Ray on this host runs the cluster."""
    holder = lock_holder_of(_lock_path(cluster))
    if holder is not None and not holder.orphaned:
        raise cluster_held_error(cluster, "this host", holder)


def remove_cluster_lock(cluster: str) -> None:
    """Remove the lock's file, once the cluster and its supervisor have ended."""
    with contextlib.suppress(OSError):
        (_lock_path(cluster) / LOCK).unlink(missing_ok=True)


def holding_ray_address(cluster: str, path: str | None = None) -> str:
    """The address of the living Ray on this host that runs the cluster; "" if none does.

    `path`: the data root of the cluster; None: where this host has recorded it.
    """
    try:
        stores = find(recorded_root(cluster, path), cluster)
        for locked in (_lock_path(cluster), *(store.path for store in stores)):
            with contextlib.suppress(OSError, ValueError, KeyError):
                pid, raylet, _ = _locked_by(locked)
                if not _is_gone(raylet, pid):
                    return _raylet_options(raylet)["gcs-address"]
    except OSError, BadArgument:  # it cannot have run here
        pass
    return ""


def _lock_path(cluster: str) -> Path:
    return replica_path(default_root(), cluster, 0).parent


def lock_holder_of(store: Path) -> LockHolder | None:
    """The holder of the store; None if it has none, or that is in this Ray or invisible."""
    try:
        pid, raylet, since = _locked_by(store)
    except OSError, ValueError:
        return None
    if _is_gone(raylet, pid):
        return LockHolder(pid=pid, since=since, orphaned=True)
    its = _raylet_options(raylet)
    if its.get("cluster-id") == _own_cluster():
        return None
    starter = next(iter(processes.ancestors(raylet)), 0)
    # A session is named after the process that created it; any other parent took over later.
    is_creator = its.get("session-name", "").endswith(f"_{starter}")
    return LockHolder(
        pid=pid,
        since=since,
        ray=its.get("gcs-address", ""),
        program=_command_line(starter) if is_creator else "",
        program_pid=starter,
    )


def _locked_by(store: Path) -> tuple[int, int, float]:
    """The process that has locked the directory, its raylet, and the Unix time of the lock.

    Raises OSError or ValueError if there is none that is visible from here.
    """
    lock = store / LOCK
    pid, since = int(lock.read_text()), lock.stat().st_mtime
    raylet = raylet_of(pid) if processes.has_open(pid, lock) and processes.is_ours(pid) else None
    if raylet is None:
        raise ValueError(f"process {pid} is not a Ray worker that holds {lock}")
    return pid, raylet, since


def kill_orphan(store: Path) -> bool:
    """Kill the orphan that holds the store, if there is one; return whether that has freed it."""
    found = lock_holder_of(store)
    if found is None or not found.orphaned:
        return False
    with contextlib.suppress(OSError):
        watched = processes.watch(found.pid)
        try:
            if lock_holder_of(store) == found:  # or another process may have the number by now
                os.kill(found.pid, signal.SIGKILL)
            return bool(select.select([watched], [], [], END_S)[0])
        finally:
            os.close(watched)
    return lock_holder_of(store) is None


def _is_gone(raylet: int, worker: int) -> bool:
    began, worker_began = processes.start_time(raylet), processes.start_time(worker)
    if began is None or not is_raylet(raylet):
        return True
    return worker_began is not None and began > worker_began  # another process has the number


def _own_cluster() -> str | None:
    with contextlib.suppress(OSError, ValueError, KeyError):
        return _raylet_options(int(os.environ[RAYLET_PID])).get("cluster-id")
    return None


def _raylet_options(pid: int) -> dict[str, str]:
    pairs = (argument.split("=", 1) for argument in processes.arguments(pid) if "=" in argument)
    return {name.lstrip("-"): value for name, value in pairs}


def _command_line(pid: int) -> str:
    words = os.fsencode(" ".join(processes.arguments(pid))).decode(errors="replace")
    return shorten(words, 160, placeholder=" ...")
