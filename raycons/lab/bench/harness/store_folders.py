"""A temporary folder on the data disk of each of Ray's nodes.

A cluster has one `path` for all hosts, but each host has its own data root, and the driver may have
yet another. So that path is a link, which each host points to a folder on its own disk.
"""

import contextlib
import secrets
from collections.abc import AsyncIterator
from pathlib import Path

from raycons.errors import RayconsError
from raycons.lab.bench.harness.scratch import (
    PREFIX,
    SUFFIX,
    remove_folder,
    scratch_directory,
    scratch_root,
    store_root,
)
from raycons.runtime.cluster.hosts import on_every_node
from raycons.runtime.cluster.ray_connection.ray_client import uses_ray_client
from raycons.runtime.member.ray_support.lookup import started_ray_here
from raycons.runtime.store.permissions import DIRECTORY


@contextlib.asynccontextmanager
async def store_folder(purpose: str) -> AsyncIterator[Path]:
    """Create the folders, and yield their common path. They are removed at the end."""
    import ray

    if started_ray_here() or not ray.is_initialized():  # no node has another environment
        with scratch_directory(purpose) as folder:
            yield folder
        return
    # With Ray Client, this host's folders say nothing about those of the nodes.
    parent = Path("/tmp") if uses_ray_client() else scratch_root()
    path = parent / f"{PREFIX}{purpose}-{secrets.token_hex(6)}{SUFFIX}"
    try:
        await on_every_node(_create_task, (path,))
        path.mkdir(DIRECTORY, exist_ok=True)  # for other systems, if this host is not a node
        yield path
    finally:
        with contextlib.suppress(RayconsError):  # Ray is down
            await on_every_node(_remove_task, (path,))
        remove_folder(path)


def _create_task(path: Path, node: str) -> None:
    folder = store_root() / path.name
    # Another node on this host may be faster. The cluster's start reports any other problem.
    with contextlib.suppress(OSError):
        if folder.parent.resolve() != path.parent.resolve():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(folder)
        folder.mkdir(DIRECTORY)


def _remove_task(path: Path, node: str) -> None:
    remove_folder(path)
