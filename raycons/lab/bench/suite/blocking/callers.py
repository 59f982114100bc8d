"""The blocking calls of each system, through the client that its users have.

Each process has keys, locks and a queue of its own, so no call waits for another. An item of a
queue is put, taken so that it returns if its worker dies, and removed: three commits everywhere.
"""

import itertools
import os
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from raycons.aio import AsyncCluster
from raycons.features.api.blocking import Cluster
from raycons.features.etcd.schema import message_class
from raycons.lab.bench.suite.peers import etcd, redis
from raycons.lab.bench.suite.peers.processes import LOOPBACK
from raycons.runtime.client.background import background
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.connection import reopen_client
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.transport.contract import Address, PeerId


class Caller(Protocol):
    """One process's client; each method returns when the system has committed its work."""

    def write(self, key: str, value: bytes) -> object:
        """Set a key."""

    def read(self, key: str) -> bytes | None:
        """The value of a key."""

    def lock(self, name: str) -> None:
        """Acquire and release a lock."""

    def queue(self, name: str, value: bytes) -> bytes:
        """Put an item, take it, and finish it; returns what was taken."""


class RayconsCaller:
    """A `Caller`."""

    def __init__(
        self, spec: ClusterSpec, members: Mapping[PeerId, Address], settings: ClientSettings
    ) -> None:
        async def connect() -> AsyncCluster:
            return AsyncCluster(spec, await reopen_client(spec, members, settings))

        self._cluster = Cluster(background().run(connect()))
        self._kv = self._cluster.kv()
        self._queues: dict[str, Any] = {}

    def write(self, key: str, value: bytes) -> object:
        return self._kv.put(key, value)

    def read(self, key: str) -> bytes | None:
        return self._kv.get(key)

    def lock(self, name: str) -> None:
        with self._cluster.lock(name):
            pass

    def queue(self, name: str, value: bytes) -> bytes:
        if name not in self._queues:
            self._queues[name] = self._cluster.queue(name, codec="bytes")
        queue = self._queues[name]
        queue.put(value)
        with queue.take() as item:
            return bytes(item.value)


class RedisCaller:
    """A `Caller`: each write waits for a replica, in the same round trip."""

    def __init__(self, port: int) -> None:
        from redis import Redis

        self._server: Any = Redis(LOOPBACK, port)
        self._waits = redis.wait_commands()

    def _durably(self, *command: bytes | str) -> Any:
        pipeline = self._server.pipeline(transaction=False)
        for each in (command, *self._waits):
            pipeline.execute_command(*each)
        answers = pipeline.execute()
        if error := redis.pipeline_error(answers, ended=True):
            raise error
        return answers[0]

    def write(self, key: str, value: bytes) -> object:
        return self._durably("SET", key, value)

    def read(self, key: str) -> bytes | None:
        value: bytes | None = self._server.get(key)
        return value

    def lock(self, name: str) -> None:
        key, token = f"lock/{name}", os.urandom(16)
        if not self._durably("SET", key, token, "NX", "PX", redis.LOCK_MS):
            raise RuntimeError(f"another client holds the lock {name!r}")
        self._durably("EVAL", redis.RELEASE_SCRIPT, "1", key, token)

    def queue(self, name: str, value: bytes) -> bytes:
        """See Caller; this is the reliable queue in the documentation of `LMOVE`."""
        free, taken = f"free/{name}", f"taken/{name}"
        self._durably("LPUSH", free, value)
        item: bytes = self._durably("RPOPLPUSH", free, taken)
        self._durably("LREM", taken, "1", item)
        return item


class EtcdCaller:
    """A `Caller` on grpcio, whose locks and claims all have one lease.

    The package `etcd3` uses grpcio too, but needs a protobuf in pure Python, which is slow.
    """

    def __init__(self, port: int) -> None:
        import grpc

        channel = grpc.insecure_channel(f"{LOOPBACK}:{port}", [("grpc.enable_http_proxy", 0)])

        def method(path: str, request: str, response: str) -> Callable[..., Any]:
            kind = message_class(request)
            call = channel.unary_unary(
                path, kind.SerializeToString, message_class(response).FromString
            )
            return lambda **fields: call(kind(**fields))

        self._channel = channel
        self._put = method("/etcdserverpb.KV/Put", "PutRequest", "PutResponse")
        self._range = method("/etcdserverpb.KV/Range", "RangeRequest", "RangeResponse")
        self._txn = method("/etcdserverpb.KV/Txn", "TxnRequest", "TxnResponse")
        self._lock = method("/v3lockpb.Lock/Lock", "LockRequest", "LockResponse")
        self._unlock = method("/v3lockpb.Lock/Unlock", "UnlockRequest", "HeaderResponse")
        self._items = itertools.count()

    def write(self, key: str, value: bytes) -> object:
        return self._put(key=key.encode(), value=value)

    def read(self, key: str) -> bytes | None:
        return next((pair.value for pair in self._range(key=key.encode()).kvs), None)

    def lock(self, name: str) -> None:
        self._unlock(key=self._lock(name=name.encode(), lease=etcd.LEASE).key)

    def queue(self, name: str, value: bytes) -> bytes:
        """See Caller; a key under a lease claims the first item."""
        # Each item has a prefix of its own, or a range would pass all that were deleted.
        prefix = b"free/%b/%d/" % (name.encode(), next(self._items))
        self._put(key=prefix + b"item", value=value)
        [item] = self._range(key=prefix, range_end=after_prefix(prefix), limit=1).kvs
        claim = b"taken/" + item.key
        self._txn(
            compare=[{"key": claim, "version": 0}],
            success=[{"request_put": {"key": claim, "lease": etcd.LEASE}}],
        )
        self._txn(success=[{"request_delete_range": {"key": key}} for key in (item.key, claim)])
        return bytes(item.value)


class PeerCaller(NamedTuple):
    """How a process calls a peer."""

    connect: Callable[[int], Caller]  # takes the port
    client: str  # as a report names it
    library: str  # the package that it needs


PEER_CALLERS = {
    "etcd": PeerCaller(EtcdCaller, "grpcio", "grpcio"),
    "redis": PeerCaller(RedisCaller, "redis-py with hiredis", "redis"),
}
