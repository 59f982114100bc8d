"""Three real members and their gateways without Ray, on an event loop in another thread."""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
import uvloop
from aetcd.rpc import rpc_pb2 as pb
from aetcd.rpc import rpc_pb2_grpc as stubs

from raycons.features.etcd.gateway import Gateway
from raycons.features.etcd.settings import EtcdSettings
from raycons.runtime.state_machines.contract import VERSION
from tests.safety.local_cluster import (
    DEADLINE_S,
    SECRET,
    LocalCluster,
    leave_ray_out,
    local_cluster,
)
from tests.waiting import wait_until


class GatewayCluster:
    """A cluster; `run` executes coroutines on its loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.local_cluster: LocalCluster
        self.gateways: list[Gateway] = []

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(2 * DEADLINE_S)

    def gateway(self, timeout_s: float = DEADLINE_S, **settings: Any) -> Gateway:
        """Open another gateway, on a free port unless one is given."""

        async def opened() -> Gateway:
            client = self.local_cluster.client(timeout_s=timeout_s)
            gateway = Gateway(client, EtcdSettings(**{"port": 0, **settings}), SECRET)
            await gateway.open()
            return gateway

        self.gateways.append(self.run(opened()))
        return self.gateways[-1]

    def reopen(self, *ids: int) -> None:
        """Start members again, and tell the gateways' clients where they listen, as Ray would."""

        async def reopen() -> None:
            for id in ids:
                await self.local_cluster.reopen(id)
            for client in self.local_cluster._clients:
                client._begin_turn()
                client._core.update_addresses(self.local_cluster.addresses(), client._now)

        self.run(reopen())

    def replace_leader(self) -> None:
        """Stop the leader, wait for the next one, and start the member again."""

        async def replace() -> None:
            old = self.local_cluster.leader()
            await self.local_cluster.stop(old)
            await wait_until(self.local_cluster.leader, "the next leader")
            await self.local_cluster.reopen(old)

        self.run(replace())


@contextlib.contextmanager
def gateway_cluster(path: Path, **spec: Any) -> Iterator[GatewayCluster]:
    """A new cluster; an exception that its loop saw fails the test."""
    loop = uvloop.new_event_loop()
    unseen: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, what: unseen.append(what))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    made, stack = GatewayCluster(loop), contextlib.AsyncExitStack()

    async def begin() -> None:
        members = made.local_cluster = await stack.enter_async_context(local_cluster(path, **spec))
        await members.bootstrap()
        await wait_until(
            lambda: all(members.status(id)["group_version"] == VERSION for id in members.members)
        )

    async def end() -> None:
        for gateway in made.gateways:
            await gateway.close()
        await stack.aclose()

    with pytest.MonkeyPatch.context() as patch:
        leave_ray_out(patch)
        thread.start()
        try:
            made.run(begin())
            yield made
        finally:
            made.run(end())
            loop.call_soon_threadsafe(loop.stop)
            thread.join(DEADLINE_S)
            loop.close()
    assert unseen == []


class Stream:
    """A call with streams in both directions."""

    def __init__(self, method: Any, **options: Any) -> None:
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.responses = method(iter(self._requests.get, None), timeout=4 * DEADLINE_S, **options)

    def send(self, request: Any) -> None:
        self._requests.put(request)

    def next(self) -> Any:
        return next(self.responses)

    def ask(self, request: Any) -> Any:
        self.send(request)
        return self.next()

    def close(self) -> None:
        self._requests.put(None)
        self.responses.cancel()


class EtcdClient:
    """A client with a connection of its own, from stubs that others generated from etcd's files."""

    def __init__(self, port: int, *options: tuple[str, Any]) -> None:
        usual = ("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)
        own = ("grpc.enable_http_proxy", 0), *usual, *options
        self.channel = grpc.insecure_channel(f"127.0.0.1:{port}", own)
        self.kv = stubs.KVStub(self.channel)
        self.lease = stubs.LeaseStub(self.channel)
        self.cluster = stubs.ClusterStub(self.channel)
        self.maintenance = stubs.MaintenanceStub(self.channel)
        self.auth = stubs.AuthStub(self.channel)
        self._streams: list[Stream] = []

    def put(self, key: bytes, value: bytes = b"", **fields: Any) -> int:
        return self.kv.Put(pb.PutRequest(key=key, value=value, **fields)).header.revision

    def get(self, key: bytes, **fields: Any) -> Any:
        return self.kv.Range(pb.RangeRequest(key=key, **fields))

    def grant(self, ttl: int = 600, id: int = 0) -> int:
        return self.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=ttl, ID=id)).ID

    def stream(self, method: Any, **options: Any) -> Stream:
        self._streams.append(Stream(method, **options))
        return self._streams[-1]

    def watches(self, **options: Any) -> Stream:
        return self.stream(stubs.WatchStub(self.channel).Watch, **options)

    def close(self) -> None:
        for stream in self._streams:
            stream.close()
        self.channel.close()


def create(key: bytes, **fields: Any) -> Any:
    """The request for a watch."""
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest())


@contextlib.contextmanager
def refused(code: grpc.StatusCode, text: str) -> Iterator[None]:
    """The call in the block ends with this code, and a text that includes this one."""
    with pytest.raises(grpc.RpcError) as error:
        yield
    assert error.value.code() == code, error.value.details()
    assert text in error.value.details()
