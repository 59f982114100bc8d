"""The etcd gateways of a cluster under test, and a fault that kills one."""

import asyncio
import os
import platform
import signal
import socket
import warnings

from raycons import aio
from raycons.errors import ClusterError, Unavailable
from raycons.features.etcd.hosting.actor import EtcdGateway, running_gateways
from raycons.features.etcd.settings import EtcdSettings
from raycons.lab.chaos.agents import check_title
from raycons.lab.chaos.target import CALL_TIMEOUT_S
from raycons.runtime.cluster.status import ReplicaStatus
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread


async def open_gateways(cluster: str, *, on_own_hosts: bool) -> None:
    """Give gateways to a cluster that was created for the run.

    They listen on loopback, but on all addresses of virtual hosts, whose network nobody else has.
    """
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    host = "0.0.0.0" if on_own_hosts else "127.0.0.1"
    settings = EtcdSettings(host=host, port=port, insecure=on_own_hosts)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", UserWarning)  # as those of the first start
        await (await aio.start(cluster, etcd=settings)).close()


class KillGateway:
    """Ends the gateway on the host of a member with SIGKILL; Ray starts a new one."""

    def __init__(self, cluster: str, beside: ReplicaStatus) -> None:
        self._cluster = cluster
        self._beside = beside

    async def inject(self) -> None:
        """Ask the gateway for its process, and send the signal."""
        address = self._beside.node_address
        names = await call_in_thread(running_gateways, self._cluster)
        name = next((name for name in names if name.endswith(f"-{address}")), None)
        actor = await call_in_thread(actor_named, name) if name is not None else None
        if actor is None:
            raise Unavailable(f"{address} has no gateway at present")
        async with asyncio.timeout(CALL_TIMEOUT_S):
            pid = (await actor.report.remote()).pid
        if self._beside.hostname != platform.node():
            raise ClusterError(
                f"the gateway at {address} runs on {self._beside.hostname!r}, this is "
                f"{platform.node()!r}: signals reach only processes on the same host"
            )
        check_title(f"the gateway at {address}", pid, EtcdGateway.__name__)
        os.kill(pid, signal.SIGKILL)

    async def heal(self) -> None:
        """Do nothing, because Ray restarts the actor."""
