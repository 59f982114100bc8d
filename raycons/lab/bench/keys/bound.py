"""The physical bound of a write to three members: the same bytes, hops and syncs, no consensus.

    client --operations of one loop turn, in one frame--> leader
    leader --entries, pipelined--> two followers        each: append to a file, fdatasync, answer
    leader: append to a file, fdatasync                 on a majority: answer the client

The leader and the two followers are actors. They and one client process communicate over the
loopback interface. There are no terms, checks, recovery or sessions, so this can lose data in all
the ways that consensus prevents. No replicated write can be much faster on the same host. So the
ratio to the bound's throughput shows the cost of consensus, while absolute figures mostly show the
speed of the host.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, cast

import msgspec
import ray

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.placement import on_this_node, require_single_host
from raycons.lab.bench.harness.store_folders import store_folder
from raycons.lab.bench.harness.workload import closed_loop, summarize
from raycons.lab.bench.keys.loads import KEYS, WARM_UP_S, read_load, write_load
from raycons.lab.bench.runs import Figures, OneRound, Progress, Report, run_case, run_cases
from raycons.lab.bench.suite.records import spread
from raycons.runtime.system.disks import sync_data

MAX_IN_FLIGHT = 4  # frames in flight to each follower
HEADER_BYTES = 4

_encode = msgspec.msgpack.encode
_decode = msgspec.msgpack.decode


class FramedConnection(asyncio.Protocol):
    """A connection with length-prefixed msgpack frames; calls `receive(connection, message)`."""

    def __init__(self, receive: Callable[[FramedConnection, Any], None]) -> None:
        self._receive = receive
        self._buffer = bytearray()
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's is not a subclass

    def data_received(self, data: bytes) -> None:
        """Deliver all complete frames, and keep the rest."""
        buffer = self._buffer
        buffer += data
        start, end = 0, len(buffer)
        while end - start >= HEADER_BYTES:
            body = start + HEADER_BYTES
            size = int.from_bytes(buffer[start:body], "little")
            if end - body < size:
                break
            self._receive(self, _decode(bytes(buffer[body : body + size])))
            start = body + size
        del buffer[:start]

    def send(self, message: Any) -> None:
        assert self._transport is not None
        data = _encode(message)
        self._transport.write(len(data).to_bytes(HEADER_BYTES, "little") + data)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()


async def _listen(receive: Callable[[FramedConnection, Any], None]) -> tuple[asyncio.Server, int]:
    server = await asyncio.get_running_loop().create_server(
        lambda: FramedConnection(receive), "127.0.0.1", 0
    )
    return server, server.sockets[0].getsockname()[1]


async def _dial(port: int, receive: Callable[[FramedConnection, Any], None]) -> FramedConnection:
    loop = asyncio.get_running_loop()
    _, framed = await loop.create_connection(lambda: FramedConnection(receive), "127.0.0.1", port)
    return framed


def _open_log(path: str) -> int:
    return os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)


class Follower:
    """Appends the leader's entries, syncs once per turn of the loop, and acknowledges the entries.

    Each answer includes the number of frames that it acknowledges, so that the leader can send as
    many new ones.
    """

    async def start(self, path: str) -> int:
        """Open the file at `path` and listen; returns the port."""
        self._file = _open_log(path)
        self._unsynced: list[tuple[FramedConnection, int]] = []
        self._server, port = await _listen(self._append)
        return port

    def _append(self, leader: FramedConnection, message: Any) -> None:
        first, entries = message
        os.write(self._file, _encode(entries))
        self._unsynced.append((leader, first + len(entries)))
        if len(self._unsynced) == 1:
            asyncio.get_running_loop().call_soon(self._sync)

    def _sync(self) -> None:
        sync_data(self._file)
        leader, durable = self._unsynced[-1]
        frames = len(self._unsynced)
        self._unsynced.clear()
        leader.send((durable, frames))


class Leader:
    """Sends writes to the followers, writes them itself, and answers when a majority has synced."""

    async def start(self, path: str, follower_ports: list[int]) -> int:
        """Open the file at `path`, connect to the followers and listen; returns the port."""
        self._file = _open_log(path)
        self._log: list[tuple[FramedConnection, int, bytes, bytes]] = []
        self._state: dict[bytes, bytes] = {}
        self._committed = 0
        self._sync_is_due = False
        members = 1 + len(follower_ports)
        self._durable = [0] * members  # the leader's own is number 0
        self._sent = [0] * members
        self._flying = [0] * members
        self._followers = {
            member: await _dial(port, self._ack_handler(member))
            for member, port in enumerate(follower_ports, start=1)
        }
        self._server, port = await _listen(self._propose)
        return port

    def _propose(self, client: FramedConnection, operations: Any) -> None:
        if min(self._durable) == len(self._log):  # no member needs any of it again
            self._log.clear()
            self._committed, members = 0, len(self._durable)
            self._durable, self._sent = [0] * members, [0] * members
        self._log.extend((client, request, key, value) for request, key, value in operations)
        if not self._sync_is_due:
            self._sync_is_due = True
            asyncio.get_running_loop().call_soon(self._sync)

    def _sync(self) -> None:
        self._sync_is_due = False
        end = len(self._log)
        for member in self._followers:
            self._replicate(member)
        os.write(self._file, _encode([(k, v) for _, _, k, v in self._log[self._durable[0] : end]]))
        sync_data(self._file)
        self._durable[0] = end
        self._commit()

    def _replicate(self, member: int) -> None:
        first, end = self._sent[member], len(self._log)
        if first < end and self._flying[member] < MAX_IN_FLIGHT:
            entries = [(k, v) for _, _, k, v in self._log[first:end]]
            self._followers[member].send((first, entries))
            self._sent[member] = end
            self._flying[member] += 1

    def _ack_handler(self, member: int) -> Callable[[FramedConnection, Any], None]:
        def receive(_: FramedConnection, message: Any) -> None:
            self._durable[member], frames = message
            self._flying[member] -= frames
            self._commit()
            self._replicate(member)

        return receive

    def _commit(self) -> None:
        majority = sorted(self._durable)[(len(self._durable) - 1) // 2]
        answers: dict[FramedConnection, list[int]] = {}
        while self._committed < majority:
            client, request, key, value = self._log[self._committed]
            self._state[key] = value
            answers.setdefault(client, []).append(request)
            self._committed += 1
        for client, requests in answers.items():
            client.send(requests)


@contextlib.asynccontextmanager
async def three_replicas() -> AsyncIterator[int]:
    """Start a leader and two followers as Ray actors; yields the leader's port."""
    follower_actor: Any = ray.remote(**on_this_node())(Follower)
    leader_actor: Any = ray.remote(**on_this_node())(Leader)
    actors: list[Any] = []
    async with store_folder("bound") as folder:
        try:
            followers = [follower_actor.remote() for _ in range(2)]
            actors.extend(followers)
            ports = await asyncio.gather(
                *(
                    follower.start.remote(str(folder / f"follower-{number}"))
                    for number, follower in enumerate(followers)
                )
            )
            leader = leader_actor.remote()
            actors.append(leader)
            port: int = await leader.start.remote(str(folder / "leader"), ports)
            yield port
        finally:
            for one in actors:
                ray.kill(one)


class Writer:
    """A connection to the leader, which sends the writes of one turn of the loop in one frame."""

    def __init__(self) -> None:
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self._outgoing: list[tuple[int, bytes, bytes]] = []
        self._number = 0

    async def connect(self, port: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._leader = await _dial(port, self._on_reply)

    def put(self, key: bytes, value: bytes) -> asyncio.Future[None]:
        """Write; the future ends when a majority has the write on disk."""
        self._number += 1
        self._waiting[self._number] = done = self._loop.create_future()
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing.append((self._number, key, value))
        return done

    def close(self) -> None:
        self._leader.close()

    def _flush(self) -> None:
        self._leader.send(self._outgoing)
        self._outgoing.clear()

    def _on_reply(self, _: FramedConnection, requests: Any) -> None:
        for request in requests:
            self._waiting.pop(request).set_result(None)


async def measure(port: int, *, clients: int, seconds: float, value_bytes: int) -> Figures:
    """Load the leader at `port`."""
    writer = Writer()
    await writer.connect(port)
    value = b"x" * value_bytes

    def write(number: int) -> asyncio.Future[None]:
        return writer.put(b"key%d" % (number % KEYS), value)

    try:
        load = await closed_loop(write, clients=clients, seconds=seconds, warm_up_s=WARM_UP_S)
    finally:
        writer.close()
    return msgspec.structs.asdict(summarize(load))


async def bound_report(**load: Any) -> Report:
    """One round of `measure`, with actors of its own."""
    async with three_replicas() as port:
        return {**(await run_case(partial(measure, port, **load))).rounds[0].figures}


async def compare_report(
    cluster: AsyncCluster, *, operation: str, rounds: int, progress: Progress, **load: Any
) -> Report:
    """Measure the bound and a load of writes or reads in each round.

    The bound's actors stay for all rounds: Ray replaces the process of each actor that ends, which
    would take processor time from the load.
    """

    async def on_cluster() -> Figures:
        measuring = (write_load if operation == "write" else read_load)(cluster, **load)
        return msgspec.structs.asdict(summarize(await measuring))

    await require_single_host()
    async with three_replicas() as port:
        cases: dict[str, OneRound] = {
            "bound": partial(measure, port, **load),
            "raycons": on_cluster,
        }
        results = await run_cases(cases, rounds, progress)
    bound, ours = results.values()
    return {
        "operation": operation,
        "clients": load["clients"],
        "connections": 1,
        "rounds": rounds,
        # With 1, consensus would cost nothing.
        "throughput_ratio": ours.ratio(bound, "operations_per_second"),
        "p50_ratio": ours.ratio(bound, "p50_ms"),
        **{
            f"{name}_{figure}": spread(result.values(figure))
            for figure in ("operations_per_second", "p50_ms")
            for name, result in results.items()
        },
        "samples": [
            {name: result.rounds[number].figures for name, result in results.items()}
            for number in range(rounds)
        ],
    }
