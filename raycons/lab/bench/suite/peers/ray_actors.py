"""The peers that run on Ray: a plain actor, the physical bound, and raycons's etcd gateway."""

import contextlib
from collections.abc import AsyncIterator
from importlib.metadata import version
from typing import Any

import msgspec
import ray

from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.keys.bound import Writer, three_replicas
from raycons.lab.bench.suite.peers.contract import Client, Peer
from raycons.lab.bench.suite.peers.etcd import ETCD, connect_client
from raycons.lab.bench.suite.peers.processes import ProcessGroup, free_ports
from raycons.version import __version__


class DictActor:
    """An actor that stores a program's state in memory."""

    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}

    def put(self, key: bytes, value: bytes) -> None:
        self._values[key] = value

    def get(self, key: bytes) -> bytes | None:
        return self._values.get(key)


@contextlib.asynccontextmanager
async def _serve_actor(_: ProcessGroup, __: int) -> AsyncIterator[Client]:
    kind: Any = ray.remote(**on_this_node())(DictActor)
    actor = kind.remote()
    try:
        yield Client(put=actor.put.remote, get=actor.get.remote)
    finally:
        ray.kill(actor)


@contextlib.asynccontextmanager
async def _serve_bound(_: ProcessGroup, __: int) -> AsyncIterator[Client]:
    async with three_replicas() as port:
        writer = Writer()
        await writer.connect(port)
        try:
            yield Client(put=writer.put)
        finally:
            writer.close()


@contextlib.asynccontextmanager
async def _serve_gateway(_: ProcessGroup, __: int) -> AsyncIterator[Client]:
    """Start three members and a gateway, each in a process of its own, and connect to it."""
    (port,) = free_ports(1)
    async with throwaway_cluster(Shape(), "gateway", etcd=port), connect_client(port) as client:
        yield client


GATEWAY = msgspec.structs.replace(
    ETCD,
    name="gateway",
    subject="raycons, etcd's protocol",
    find=lambda: __version__,
    serve=_serve_gateway,
)


ACTOR = Peer(
    name="actor",
    subject="a plain Ray actor",
    client="actor calls",
    replicas=1,
    durable="nothing: in the memory of one process",
    reads="linearizable, while the process lives",
    find=lambda: version("ray"),
    serve=_serve_actor,
)
BOUND = Peer(
    name="bound",
    subject="the physical bound",
    client="frames, as ours",
    durable="synced to the disks of 2 of 3, with no consensus: a leader that dies loses all",
    reads="",
    find=lambda: "",
    serve=_serve_bound,
)
