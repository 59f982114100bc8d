"""Redis: one primary that syncs each write, and two replicas of it.

Redis itself does not elect a new primary. Sentinel does, but can lose acknowledged writes.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Any, cast

from raycons.lab.bench.suite.peers.contract import Client, Peer
from raycons.lab.bench.suite.peers.processes import (
    LOOPBACK,
    ProcessGroup,
    find_program,
    free_ports,
    library_version,
    version,
)

if TYPE_CHECKING:
    import hiredis

PACKAGE = "redis-server"
REPLICAS = ("one", "two")
WAIT_MS = b"5000"
CONNECTIONS = 2  # for writes, which wait for a replica, and as many for reads
WAITAOF_VERSION = (7, 2)  # the first release with WAITAOF

LOCK_MS = b"10000"  # after this time, the lock of a dead holder expires
RELEASE_SCRIPT = b"""
if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end
return 0
"""

Command = tuple[bytes, ...]


class Connection(asyncio.Protocol):
    """A connection that sends one pipeline of commands at a time."""

    def __init__(self) -> None:
        import hiredis

        self._pack: Any = hiredis.pack_command  # its type allows one word only
        self._reader: hiredis.Reader = hiredis.Reader()
        self._expected = 0
        self._answers: list[Any] = []
        self._done: asyncio.Future[list[Any]] | None = None
        self._lost = False

    def request(self, commands: list[Command]) -> asyncio.Future[list[Any]]:
        """Send commands; the future returns all answers."""
        self._answers, self._expected = [], len(commands)
        self._done = asyncio.get_running_loop().create_future()
        if self._lost:
            self._done.set_exception(ConnectionResetError("the connection is lost"))
            return self._done
        self._transport.write(b"".join(map(self._pack, commands)))
        return self._done

    def close(self) -> None:
        self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        """Fail all waiting requests."""
        self._lost = True
        if self._done is not None and not self._done.done():
            self._done.set_exception(ConnectionResetError("the connection was closed"))

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (answer := self._reader.gets()) is not False:
            self._answers.append(answer)
        if self._done is not None and len(self._answers) == self._expected:
            self._done.set_result(self._answers)


class PipelinePool:
    """Collects commands until a connection is free, and sends them in one pipeline."""

    def __init__(self, connections: list[Connection], ending: Sequence[Command] = ()) -> None:
        self._free = connections
        self._ending = [*ending]  # the commands that wait for a replica
        self._asked: list[tuple[Command, asyncio.Future[Any]]] = []

    def request(self, command: Command) -> asyncio.Future[Any]:
        """Send a command; its answer comes with those of the whole pipeline."""
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[Any] = loop.create_future()
        if not self._asked:
            loop.call_soon(self._flush)
        self._asked.append((command, answer))
        return answer

    def _flush(self) -> None:
        if not self._asked or not self._free:
            return
        connection, asked = self._free.pop(), self._asked
        self._asked = []

        def answered(pipeline: asyncio.Future[list[Any]]) -> None:
            error = pipeline.exception()
            if error is None:
                answers = pipeline.result()
                error = pipeline_error(answers, ended=bool(self._ending))
                self._free.append(connection)
            for number, (_, answer) in enumerate(asked):
                if answer.done():
                    continue
                if error is None:
                    answer.set_result(answers[number])
                else:
                    answer.set_exception(error)
            self._flush()

        commands = [command for command, _ in asked]
        connection.request(commands + self._ending).add_done_callback(answered)


def pipeline_error(answers: list[Any], *, ended: bool) -> Exception | None:
    """The error of a pipeline, if there is one."""
    refused = next((answer for answer in answers if isinstance(answer, Exception)), None)
    if refused is None and ended and answers[-1] in (0, [0, 0], [1, 0]):
        return TimeoutError(f"no replica had the writes within {WAIT_MS.decode()} ms")
    return refused


def find_version() -> str:
    """The version. Raises NotInstalled if Redis or its client library is missing."""
    found = version("redis-server", PACKAGE)
    library_version("hiredis")
    return found


@contextlib.asynccontextmanager
async def serve(processes: ProcessGroup, _: int) -> AsyncIterator[Client]:
    """Start a primary with two replicas, and connect to it."""
    find_version()
    ports = free_ports(1 + len(REPLICAS))
    for name, port in zip(("primary", *REPLICAS), ports, strict=True):
        data = processes.folder / name
        data.mkdir()
        follow = () if name == "primary" else ("--replicaof", f"{LOOPBACK} {ports[0]}")
        processes.start(
            name,
            (
                *(find_program("redis-server", PACKAGE), "--port", str(port), "--bind", LOOPBACK),
                *("--dir", str(data), "--save", "", "--repl-diskless-sync-delay", "0"),
                *("--appendonly", "yes", "--appendfsync", "always", *follow),
            ),
        )
    await processes.wait_until_ready(lambda: _replicas_online(ports[0]))
    connections = [await _dial(ports[0]) for _ in range(2 * CONNECTIONS)]
    try:
        writes = PipelinePool(connections[:CONNECTIONS], ending=wait_commands())
        reads = PipelinePool(connections[CONNECTIONS:])
        yield Client(
            put=lambda key, value: writes.request((b"SET", key, value)),
            get=lambda key: reads.request((b"GET", key)),
            lock=lambda name: _lock_and_unlock(writes, name),
            port=ports[0],
        )
    finally:
        for connection in connections:
            connection.close()


async def _lock_and_unlock(writes: PipelinePool, name: bytes) -> None:
    """Acquire and release a lock, as the documentation of Redis' `SET` shows for one server."""
    token = os.urandom(16)
    key = b"lock/" + name
    if await writes.request((b"SET", key, token, b"NX", b"PX", LOCK_MS)) is None:
        raise RuntimeError(
            f"another client holds the lock {name!r}, which no other client should use"
        )
    await writes.request((b"EVAL", RELEASE_SCRIPT, b"1", key, token))


async def _dial(port: int) -> Connection:
    _, made = await asyncio.get_running_loop().create_connection(Connection, LOOPBACK, port)
    return made


async def _replicas_online(port: int) -> bool | None:
    """Whether both replicas follow the primary."""
    connection = await _dial(port)
    try:
        answer, followed = await connection.request(
            [(b"SET", b"ready", b""), (b"WAIT", b"2", b"100")]
        )
        return True if followed == len(REPLICAS) and answer == b"OK" else None
    finally:
        connection.close()


def wait_commands() -> list[Command]:
    """The commands that wait for one replica, and if this release can, for its sync."""
    known = tuple(map(int, version("redis-server", PACKAGE).split(".")))
    received, synced = (b"WAIT", b"1", WAIT_MS), (b"WAITAOF", b"1", b"1", WAIT_MS)
    # WAITAOF alone stalls for up to a second, until a replica's periodic acknowledgment.
    return [received, synced] if known >= WAITAOF_VERSION else [received]


REDIS = Peer(
    name="redis",
    subject="Redis",
    client="hiredis, a pipeline for what one turn of the loop asks",
    durable="synced to the primary's disk; 1 of 2 replicas has it (from 7.2 on synced)",
    reads="the primary's memory",
    locks=True,
    find=find_version,
    serve=serve,
)
