"""What the process of an etcd gateway runs: as an actor beside members, or in the foreground."""

import asyncio
import contextlib
import gc
import logging
import os
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.errors import BadArgument, ClusterError, ClusterLost, ClusterNotFound, RayconsError
from raycons.features.etcd.gateway import Gateway, check_files
from raycons.features.etcd.hosting.gateway_config import GatewayReport
from raycons.features.etcd.settings import FILES, EtcdSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import (
    ClusterLocator,
    client_settings,
    find_live_members,
    local_host,
    open_client,
)
from raycons.runtime.cluster.joining import open_connection
from raycons.runtime.cluster.markers import read_marker
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.ray_support.rediscovery import REST_S
from raycons.runtime.transport.files import raise_file_limit

log = logging.getLogger(__name__)

REQUEST_S = 7.0  # etcd's own timeout for a request
POLL_S = 1.0  # between two attempts to listen, and two checks whether the cluster is lost
# An election ends in this time, and a cluster of an earlier release has raised its format.
GRACE_S = 10.0


class RunningGateway(NamedTuple):
    """An open gateway, with a client of its own."""

    gateway: Gateway
    client: AsyncClient

    async def close(self) -> None:
        """End all calls, and free the port."""
        await self.gateway.close()
        await self.client.close()


async def listen(
    cluster_spec: ClusterSpec, settings: EtcdSettings, *, beside_members: bool
) -> RunningGateway:
    """Open a gateway in this process, which has no other work. Raises as `Gateway.open` does."""
    raise_file_limit()
    limits = msgspec.structs.replace(
        client_settings(cluster_spec.settings.member), timeout_s=REQUEST_S
    )
    client = await open_client(cluster_spec, limits, await find_live_members(cluster_spec, REST_S))
    async with contextlib.AsyncExitStack() as undo:
        undo.push_async_callback(client.close)
        gateway = Gateway(
            client, settings, cluster_spec.secret, home=local_host(), beside_members=beside_members
        )
        undo.push_async_callback(gateway.close)
        await gateway.open()
        undo.pop_all()
    # As in a member: what exists now lives as long as the process, and each request creates objects
    # that reference counts free.
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)
    return RunningGateway(gateway, client)


class GatewayProcess:
    """Opens a gateway as soon as that is possible, and ends its actor if the cluster is lost."""

    def __init__(self, cluster_spec: ClusterSpec, settings: EtcdSettings) -> None:
        self._cluster_spec = cluster_spec
        self._settings = settings
        self._problem = ""
        self._files: dict[str, bytes] = {}  # their contents at the last attempt to listen
        self._decided = asyncio.Event()  # it listens, or waiting for that is of no use
        self._reloading = asyncio.Lock()
        self._task = asyncio.get_running_loop().create_task(self._serve())

    async def report(self) -> GatewayReport:
        await self._decided.wait()
        return GatewayReport(os.getpid(), self._problem)

    async def reload(self) -> str:
        async with self._reloading:
            if _read_files(self._settings) == self._files:
                return ""
            try:
                check_files(self._settings)
            except BadArgument as error:
                return str(error)
            await self._stop()
            self._decided.clear()
            self._task = asyncio.get_running_loop().create_task(self._serve())
            return ""

    async def close(self) -> None:
        async with self._reloading:
            await self._stop()

    async def _stop(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])

    async def _serve(self) -> None:
        import ray

        with contextlib.suppress(ClusterLost):
            listening = await self._opened()
            try:
                while not listening.client.closed:  # noqa: ASYNC110 - it has no event for this
                    await asyncio.sleep(POLL_S)
            finally:
                await listening.close()
        log.warning("event=gateway-without-cluster cluster=%s", self._cluster_spec.name)
        ray.kill(ray.get_runtime_context().current_actor, no_restart=True)

    async def _opened(self) -> RunningGateway:
        patient_until = boottime() + GRACE_S
        while True:
            self._files = _read_files(self._settings)
            try:
                listening = await listen(self._cluster_spec, self._settings, beside_members=True)
            except ClusterLost:
                raise
            except Exception as error:
                expected = isinstance(error, RayconsError)
                log.warning("event=gateway-not-open error=%s", error, exc_info=not expected)
                self._problem = str(error) if expected else repr(error)
                if isinstance(error, BadArgument) or boottime() >= patient_until:
                    self._decided.set()
            else:
                log.info("event=gateway-open url=%s", listening.gateway.url)
                self._problem = ""
                self._decided.set()
                return listening
            await asyncio.sleep(POLL_S)


def _read_files(settings: EtcdSettings) -> dict[str, bytes]:
    contents = {}
    for name in FILES:
        with contextlib.suppress(OSError, ValueError):
            if path := getattr(settings, name):
                contents[name] = Path(path).read_bytes()
    return contents


async def fetch_cluster_spec(name: str) -> ClusterSpec:
    """What the members of the running cluster `name` share. Raises as `open_connection` does."""
    async with await open_connection(name) as connection:
        return connection.cluster_spec


class ClusterMonitor:
    """Follows the cluster of a gateway in the foreground through stops and starts, also of Ray."""

    def __init__(self, cluster_spec: ClusterSpec, client: AsyncClient) -> None:
        self._cluster_spec = cluster_spec
        self._client = client
        self._was_marked = self._is_marked()

    async def poll(self) -> None:
        """Join the next Ray, if the last one has ended. Raises ClusterLost."""
        name, settings = self._cluster_spec.name, self._cluster_spec.settings
        if self._client.closed:
            raise ClusterLost(f"cluster {name!r} ({self._cluster_spec.uuid}) and its data are gone")
        if self._client.reachable:
            return
        if self._was_marked and not self._is_marked():
            raise ClusterLost(f"cluster {name!r} was destroyed")
        try:
            async with self._client.companions[ClusterLocator].asking:
                await call_in_thread(join_ray, name, settings.path)
        except ClusterError as error:
            if isinstance(error, ClusterNotFound) and settings.storage == "memory":
                raise ClusterLost(f"cluster {name!r} was in memory, and its Ray ended") from None

    def _is_marked(self) -> bool:
        """Whether this host records the cluster; one that joined Ray later does not."""
        marker = read_marker(self._cluster_spec.name)
        return marker is not None and marker.uuid in ("", self._cluster_spec.uuid)
