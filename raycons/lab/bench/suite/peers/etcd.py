"""etcd, the store of Kubernetes: Raft, three members, default settings."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import http.client
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any

from raycons.features.etcd.schema import message_class
from raycons.lab.bench.suite.peers.contract import Change, Client, Peer
from raycons.lab.bench.suite.peers.grpc_client import GrpcConnection, dial
from raycons.lab.bench.suite.peers.processes import (
    LOOPBACK,
    ProcessGroup,
    find_program,
    free_ports,
    version,
)
from raycons.lab.bench.suite.peers.watching import open_watches
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.transport.contract import Address

if TYPE_CHECKING:
    from raycons.lab.chaos.hosts import LocalHosts

MEMBERS = ("one", "two", "three")
HOST_PORTS = range(2379, 2385)  # free on virtual hosts: Ray and the kernel choose higher ones
PACKAGE = "etcd-server"
REQUEST_TIMEOUT_S = 2.0
PUT = "/etcdserverpb.KV/Put"
METHODS = (
    PUT,
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Lease/LeaseGrant",
    "/v3lockpb.Lock/Lock",
    "/v3lockpb.Lock/Unlock",
)
PAGED_KEYS, PAGE_KEYS = 50_000, 500
LEASE, LEASE_S = 1, 24 * 3600  # longer than any suite takes


@functools.cache
def _varint(value: int) -> bytes:
    """Encode a number as protobuf does, with seven bits in each byte."""
    encoded = bytearray()
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def _field(number: int, value: bytes | int) -> bytes:
    """Encode a protobuf field: its number and type, then a number, or a length and bytes."""
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value)
    return _varint(number << 3 | 2) + _varint(len(value)) + value


def put_request(key: bytes, value: bytes) -> bytes:
    """Encode a call of `PUT`."""
    return _field(1, key) + _field(2, value)


class _Locks:
    """Locks of etcd's lock service, under one common lease, as in one program."""

    def __init__(self, lock: GrpcConnection, unlock: GrpcConnection) -> None:
        self._lock = lock
        self._unlock = unlock

    async def hold(self, name: bytes) -> None:
        answer = await self._lock.call(_field(1, name) + _field(2, LEASE))
        # The answer is a header and the key of the lock's holder, which the request to unlock
        # needs.
        key = answer[2 + answer[1] :]
        await self._unlock.call(_field(1, key[2:]))


class _Pages:
    """Reads many keys page by page at one revision, as Kubernetes lists its objects."""

    def __init__(
        self, put: Callable[[bytes, bytes], Awaitable[bytes]], ranges: GrpcConnection
    ) -> None:
        self._put = put
        self._ranges = ranges
        self._written: set[bytes] = set()
        self._request, self._response = map(message_class, ("RangeRequest", "RangeResponse"))

    async def prepare(self, value_bytes: int) -> Callable[[], Awaitable[None]]:
        prefix, value = b"paged-%d/" % value_bytes, os.urandom(value_bytes)
        if prefix not in self._written:
            for first in range(0, PAGED_KEYS, PAGE_KEYS):
                numbers = range(first, first + PAGE_KEYS)
                await asyncio.gather(*(self._put(b"%b%012d" % (prefix, n), value) for n in numbers))
            self._written.add(prefix)
        return functools.partial(self._read_all, prefix)

    async def _read_all(self, prefix: bytes) -> None:
        request = self._request(key=prefix, range_end=after_prefix(prefix), limit=PAGE_KEYS)
        left = PAGED_KEYS
        while left:
            page = self._response.FromString(await self._ranges.call(request.SerializeToString()))
            if (page.count, len(page.kvs)) != (left, PAGE_KEYS):
                raise RuntimeError(
                    f"a page has {len(page.kvs)} of {page.count} keys, not of {left}"
                )
            if not request.revision:
                await self._put(b"paged", b"")  # so that the other pages are of an old revision
            left -= PAGE_KEYS
            request.key = page.kvs[-1].key + b"\0"
            request.revision = request.revision or page.header.revision


@contextlib.asynccontextmanager
async def serve(processes: ProcessGroup, _: int) -> AsyncIterator[Client]:
    """Start three members, and connect to their leader."""
    members = start_members(processes)
    leader = await processes.wait_until_ready(lambda: find_leader(members))
    async with connect_client(leader.port) as client:
        yield client


def start_members(
    processes: ProcessGroup, *options: str, hosts: LocalHosts | None = None
) -> list[Address]:
    """Start the `MEMBERS` with these further options; returns their addresses for clients.

    With `hosts`, each runs on a remote host of its own.
    """
    etcd = find_program("etcd", PACKAGE)
    homes = [LOOPBACK] * len(MEMBERS) if hosts is None else sorted(hosts.remote())
    ports = iter(free_ports(2 * len(MEMBERS)) if hosts is None else HOST_PORTS)
    addresses = [Address(home, next(ports)) for home in homes]
    urls = [f"http://{Address(home, next(ports))}" for home in homes]
    cluster = ",".join(f"{name}={url}" for name, url in zip(MEMBERS, urls, strict=True))
    for name, url, address in zip(MEMBERS, urls, addresses, strict=True):
        ours = f"http://{address}"
        processes.start(
            name,
            (
                *(() if hosts is None else hosts.command(address.host)),
                *(etcd, "--name", name, "--data-dir", str(processes.folder / name)),
                *("--listen-peer-urls", url, "--initial-advertise-peer-urls", url),
                *("--listen-client-urls", ours, "--advertise-client-urls", ours),
                *("--initial-cluster", cluster, "--initial-cluster-state", "new"),
                *options,
            ),
            own_session=hosts is not None,
        )
    return addresses


@contextlib.asynccontextmanager
async def connect_client(port: int, host: str = LOOPBACK) -> AsyncIterator[Client]:
    """A client of whatever speaks etcd's protocol on this port; watches need the default host."""
    calls = [await dial(port, method, host) for method in METHODS]
    puts, ranges, leases, locks, unlocks = calls

    def put(key: bytes, value: bytes) -> Awaitable[bytes]:
        return puts.call(put_request(key, value))

    def watched() -> contextlib.AbstractAsyncContextManager[Change]:
        key = b"watched-" + os.urandom(8).hex().encode()
        return open_watches(port, key, _field(1, _field(1, key)), put)

    try:
        await leases.call(_field(1, LEASE_S) + _field(2, LEASE))
        yield Client(
            put=put,
            get=lambda key: ranges.call(_field(1, key)),
            lock=_Locks(locks, unlocks).hold,
            watched=watched,
            paged=_Pages(put, ranges).prepare,
            port=port,
        )
    finally:
        for each in calls:
            each.close()


async def find_leader(members: list[Address]) -> Address | None:
    """The address of the leading member; None while there is none."""
    for member in members:
        status = await asyncio.to_thread(_status, member)
        if status.get("leader") == status["header"]["member_id"]:
            return member
    return None


def _status(member: Address) -> dict[str, Any]:
    connection = http.client.HTTPConnection(*member, timeout=REQUEST_TIMEOUT_S)
    with contextlib.closing(connection):
        connection.request("POST", "/v3/maintenance/status", body="{}")
        answer: dict[str, Any] = json.load(connection.getresponse())
        return answer


ETCD = Peer(
    name="etcd",
    subject="etcd",
    client="HTTP/2 of our own, which costs less than grpcio",
    durable="synced to the disks of 2 of 3 members",
    reads="linearizable",
    locks=True,
    watches=True,
    find=lambda: version("etcd", PACKAGE),
    serve=serve,
)
