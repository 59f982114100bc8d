"""Starts, restores and stops clusters with all features; `raycons.cluster.lifecycle` knows none."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any

from raycons.api.handle import AsyncCluster, open_handles
from raycons.api.supervisor import Supervisor
from raycons.autostart import kill_programs
from raycons.backups.restoring import restore_file
from raycons.backups.saving import Progress
from raycons.client.settings import ClientSettings
from raycons.cluster import lifecycle
from raycons.cluster.runtime.connecting import unwrap_ray_error
from raycons.cluster.settings import COMPARED, ClusterSettings
from raycons.errors import ClusterError, Unsupported
from raycons.etcd.hosting.actor import stop_gateways
from raycons.etcd.hosting.service import GatewayRequest, old_release_error
from raycons.member.runtime.lookup import call_in_thread


async def start_cluster(
    name: str,
    settings: ClusterSettings,
    *,
    timeout_s: float,
    asked: Collection[str] = COMPARED,
    client: ClientSettings | None = None,
    machines: int = 1,
    etcd: GatewayRequest = None,
) -> AsyncCluster:
    """Create the cluster `name`, resume it from its stores, or find it running."""
    configure = partial(_serve_etcd, name, etcd)
    connection = await lifecycle.start(
        name,
        settings,
        Supervisor,
        configure,
        timeout_s=timeout_s,
        asked=asked,
        client=client,
        machines=machines,
    )
    return AsyncCluster._of(connection)


async def restore_backup(
    file: Path,
    name: str | None,
    chosen: dict[str, Any],
    *,
    machines: int,
    timeout_s: float,
    progress: Progress | None = None,
) -> AsyncCluster:
    """Create a cluster with the state in `file`; see `restore_file`."""
    restoring = restore_file(
        file, name, chosen, Supervisor, machines=machines, timeout_s=timeout_s, progress=progress
    )
    return AsyncCluster._of(await lifecycle.shutdown_ray_on_failure(restoring))


async def stop_cluster(
    name: str, *, destroy: bool, path: str | None, timeout_s: float = 600.0
) -> None:
    """Close this process's handles, and end all actors of the cluster; see `lifecycle.stop`."""
    features = lifecycle.Stopping(_close_handles, _end_actors)
    await lifecycle.stop(name, features, destroy=destroy, path=path, timeout_s=timeout_s)


async def _serve_etcd(name: str, wish: GatewayRequest, supervisor: Any, timeout_s: float) -> None:
    """Wait until the gateways for etcd's protocol are as wished; see `GatewayService.serve`."""
    import ray

    try:
        if await lifecycle.has_method(supervisor, "serve_etcd"):
            await supervisor.serve_etcd.remote(wish, timeout_s)
        elif wish:
            raise Unsupported(old_release_error(name, "its supervisor runs"))
    except ray.exceptions.RayTaskError as error:
        raise unwrap_ray_error(error) from None
    except ray.exceptions.RayError as error:
        if wish is not None:
            what = "the supervisor ended while it changed the gateways; start the cluster again"
            raise ClusterError(f"{what}: {error}") from error


async def _close_handles(name: str) -> None:
    for handle in open_handles(name):
        await handle.close()


async def _end_actors(name: str) -> None:
    await call_in_thread(kill_programs, name)
    await stop_gateways(name)
