"""raycons through etcd's protocol: a cluster with default settings, and the client of `etcd`."""

import contextlib
from collections.abc import AsyncIterator

import msgspec

from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.suite.peers.contract import Client
from raycons.lab.bench.suite.peers.etcd import ETCD, connect_client
from raycons.lab.bench.suite.peers.processes import ProcessGroup, free_ports
from raycons.version import __version__


@contextlib.asynccontextmanager
async def serve(_: ProcessGroup, __: int) -> AsyncIterator[Client]:
    """Start three members and a gateway, each in a process of its own, and connect to it."""
    (port,) = free_ports(1)
    async with throwaway_cluster(Shape(), "gateway", etcd=port), connect_client(port) as client:
        yield client


def _version() -> str:
    return __version__


GATEWAY = msgspec.structs.replace(
    ETCD, name="gateway", subject="raycons, etcd's protocol", find=_version, serve=serve
)
