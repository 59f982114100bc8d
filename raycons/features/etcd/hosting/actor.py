"""The Ray actor of an etcd gateway. Only its own process imports the gateway."""

import asyncio
from typing import Any

from raycons.errors import ClusterError
from raycons.features.etcd.hosting.gateway_config import GatewayReport
from raycons.features.etcd.settings import EtcdSettings
from raycons.runtime.cluster.member_actors import GONE_S, ClusterSpec, end_actor
from raycons.runtime.member.ray_support.lookup import actor_named, actor_names, call_in_thread
from raycons.runtime.member.ray_support.portable import actor_options, portable

CLOSE_S = 3.0  # for a gateway to end its calls and to free its port


class EtcdGateway:
    """Every method forwards to `raycons.features.etcd.hosting.process.GatewayProcess`."""

    def __init__(self, name: str, cluster_spec: ClusterSpec, settings: EtcdSettings) -> None:
        from raycons.features.etcd.hosting.process import GatewayProcess
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet

        log_to_file(name)
        exit_with_raylet()
        self._process = GatewayProcess(cluster_spec, settings)

    async def report(self) -> GatewayReport:
        """Its state, once it listens or has a reason why not."""
        return await self._process.report()

    async def reload(self) -> str:
        """Open again if its files have changed; returns why the new ones are unusable, or ""."""
        return await self._process.reload()

    async def close(self) -> None:
        """End all calls, and free the port."""
        await self._process.close()


def gateway_name(cluster: str, order: int, address: str) -> str:
    """The actor name of the gateway at `address`, with the number of the config that it follows.

    >>> gateway_name("prod", 1, "10.0.0.1")
    'prod/etcd-1-10.0.0.1'
    """
    return f"{_prefix(cluster)}{order}-{address}"


def _prefix(cluster: str) -> str:
    return f"{cluster}/etcd-"


def running_gateways(cluster: str) -> list[str]:
    """The names of the cluster's gateways, alive or restarting. May block; raises Unavailable."""
    return sorted(name for name in actor_names() if name.startswith(_prefix(cluster)))


def run_gateway(name: str, node: str, cluster_spec: ClusterSpec, settings: EtcdSettings) -> Any:
    """The actor `name`, which is started on `node` unless it exists. May block."""
    import ray

    options = {**actor_options(name, node), "lifetime": "detached", "get_if_exists": True}
    actor = ray.remote(portable(EtcdGateway)).options(**options)
    return actor.remote(name, cluster_spec, settings)


async def reload_gateway(name: str, timeout_s: float) -> str:
    """Let a gateway use its files as they are now; returns why it does not, or ""."""
    import ray

    actor = await call_in_thread(actor_named, name)
    try:
        async with asyncio.timeout(timeout_s):
            return "" if actor is None else str(await actor.reload.remote())
    except TimeoutError:
        return "it is starting, paused or overloaded"
    except ray.exceptions.RayActorError:  # its next process reads them
        return ""


async def stop_gateway(name: str) -> None:
    """Let a gateway free its port, then end its actor for good."""
    if (actor := await call_in_thread(actor_named, name)) is not None:
        await end_actor(actor, actor.close, CLOSE_S)


async def stop_gateways(cluster: str) -> None:
    """End all gateways of a cluster. Raises ClusterError if Ray does not release their names."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + GONE_S
    names = await call_in_thread(running_gateways, cluster)
    await asyncio.gather(*map(stop_gateway, names))
    while names and (names := await call_in_thread(running_gateways, cluster)):
        if clock() >= deadline:
            raise ClusterError.timed_out(f"Ray has not terminated the actors {', '.join(names)}")
        await asyncio.sleep(0.05)
