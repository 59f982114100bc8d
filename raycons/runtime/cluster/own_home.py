"""Refuses a start that would ignore the cluster in this program's own data root.

Members keep their data in the RAYCONS_HOME of Ray's nodes. If Ray was already running, that can be
another one than the program's, in which it has used the cluster before.
"""

import asyncio
import contextlib
import os
from typing import Any

from raycons.errors import ClusterExists
from raycons.runtime.cluster.hosts import inspect_hosts
from raycons.runtime.cluster.listing import local_cluster
from raycons.runtime.cluster.markers import read_marker
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.store.host import default_root


async def check_own_home(name: str, settings: ClusterSettings, supervisor: Any) -> None:
    """Raise ClusterExists if this process's data root has the cluster, and Ray's hosts don't.

    They may have another cluster of the name, unless the program has chosen its root.
    """
    if settings.path is not None or settings.storage != "disk":
        return
    has_folder = await asyncio.to_thread(os.path.isdir, default_root() / name)
    if not has_folder or await _has_same_home(supervisor):
        return
    own = await asyncio.to_thread(local_cluster, name)
    if own is None:
        return
    hosts, marker = await inspect_hosts(name, settings), read_marker(name)
    if any(host.silent for host in hosts):  # the supervisor then creates nothing
        return
    theirs = {each.uuid for host in hosts for each in (host.marker, *host.stores) if each}
    is_chosen = bool(os.environ.get("RAYCONS_HOME"))
    if not theirs or (is_chosen and marker is not None and marker.uuid not in theirs):
        roots = ", ".join(sorted({host.root for host in hosts}))
        raise ClusterExists(
            f"cluster {name!r} has its data in {own.root}, but the Ray that is already running "
            f"keeps its data in {roots}: start Ray with RAYCONS_HOME={default_root()}, or use "
            "another name; nothing was changed"
        )


async def _has_same_home(supervisor: Any) -> bool:
    """The usual case, which is much faster to check than the hosts."""
    import ray

    def home(_: object) -> str:  # defined in a function, so that Ray pickles it as a whole
        return os.environ.get("RAYCONS_HOME") or os.path.expanduser("~")

    with contextlib.suppress(ray.exceptions.RayError):
        return bool(await supervisor.__ray_call__.remote(home) == home(None))
    return False
