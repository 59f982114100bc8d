"""The clients of peers, without a peer: the requests that they send, and how they parse answers."""

import asyncio
import struct
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from raycons.lab.bench.suite.peers import grpc_client, redis, zookeeper_client
from raycons.lab.bench.suite.peers.grpc_client import (
    DATA,
    END_STREAM,
    HEADERS,
    SETTINGS,
    WINDOW_UPDATE,
    GrpcConnection,
)
from raycons.lab.bench.suite.peers.redis import Connection, PipelinePool
from raycons.lab.bench.suite.peers.zookeeper_client import Session

Frame = tuple[int, int, int, bytes]  # kind, flags, stream, payload


class Wire(asyncio.Transport):
    """Keeps what is written, as frames."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""

    def write(self, data: Any) -> None:
        self.written += data

    def close(self) -> None:
        pass

    def frames(self) -> list[Frame]:
        """What was written since the last time."""
        data, self.written = self.written.removeprefix(grpc_client.PREFACE), b""
        frames = []
        while data:
            end = 9 + int.from_bytes(data[:3], "big")
            frames.append((data[3], data[4], int.from_bytes(data[5:9], "big"), data[9:end]))
            data = data[end:]
        return frames


def on_a_wire(test: Callable[[GrpcConnection, Wire], Awaitable[None]]) -> None:
    async def run() -> None:
        wire, calls = Wire(), GrpcConnection("/service/method")
        calls.connection_made(wire)
        wire.frames()
        await test(calls, wire)

    asyncio.run(run())


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    head = len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big")
    return head + payload


def answer(stream: int, message: bytes) -> bytes:
    data = frame(DATA, 0, stream, b"\0" + len(message).to_bytes(4, "big") + message)
    return frame(HEADERS, 4, stream, b"..") + data + frame(HEADERS, 4 | END_STREAM, stream, b"..")


def test_answers_find_their_calls_however_they_are_cut() -> None:
    async def test(calls: GrpcConnection, wire: Wire) -> None:
        first, second = calls.call(b"one"), calls.call(b"two")
        await asyncio.sleep(0)
        data = [payload for kind, _, _, payload in wire.frames() if kind == DATA]
        assert data == [b"\0\0\0\0\3one", b"\0\0\0\0\3two"]
        for byte in answer(3, b"TWO") + answer(1, b"ONE"):
            calls.data_received(bytes((byte,)))
        assert (await first, await second) == (b"ONE", b"TWO")

    on_a_wire(test)


def test_no_more_is_sent_than_the_server_allows() -> None:
    def sent(wire: Wire) -> list[tuple[int, int, int]]:
        frames = [frame for frame in wire.frames() if frame[0] == DATA]
        return [(stream, len(payload), flags) for _, flags, stream, payload in frames]

    def more(stream: int, size: int) -> bytes:
        return frame(WINDOW_UPDATE, 0, stream, size.to_bytes(4, "big"))

    async def test(calls: GrpcConnection, wire: Wire) -> None:
        calls.call(b"x" * 65535)  # five bytes more than a stream takes at first
        calls.call(b"y" * 95)
        await asyncio.sleep(0)
        assert sent(wire) == [(1, 16384, 0)] * 3 + [(1, 16383, 0)]
        calls.data_received(more(0, 104))
        assert sent(wire) == [(3, 100, END_STREAM)]
        calls.data_received(more(1, 9))
        assert sent(wire) == [(1, 4, 0)]
        calls.data_received(more(0, 9))
        assert sent(wire) == [(1, 1, END_STREAM)]

        calls.data_received(more(0, 100_000))
        calls.call(b"z" * 70_000)
        await asyncio.sleep(0)
        assert sum(size for _, size, _ in sent(wire)) == 65535
        calls.data_received(frame(SETTINGS, 0, 0, struct.pack(">HIHI", 5, 20_000, 4, 70_000)))
        assert sent(wire) == [(5, 70_000 - 65535, 0)]
        calls.call(b"z" * 10_000)
        await asyncio.sleep(0)
        assert sent(wire) == [(7, 10_005, END_STREAM)]

    on_a_wire(test)


def test_a_refused_call_and_a_lost_connection_are_errors() -> None:
    async def test(calls: GrpcConnection, wire: Wire) -> None:
        refused, lost = calls.call(b"one"), calls.call(b"two")
        await asyncio.sleep(0)
        calls.data_received(frame(HEADERS, 4 | END_STREAM, 1, b"why"))
        with pytest.raises(ConnectionRefusedError):
            await refused
        calls.connection_lost(None)
        for call in (lost, calls.call(b"three")):
            with pytest.raises(ConnectionResetError):
                await call

    on_a_wire(test)


def test_a_session_distinguishes_answers_from_pings() -> None:
    def reply(number: int, error: int, payload: bytes = b"") -> bytes:
        message = struct.pack(">iqi", number, 7, error) + payload
        return len(message).to_bytes(4, "big") + message

    async def run() -> None:
        wire, session = Wire(), Session()
        session.connection_made(wire)
        session.data_received(b"\0\0\0\4open")
        await session.opened
        read, refused = session.get(b"/node"), session.set(b"/gone", b"value")
        await asyncio.sleep(0)
        answers = (
            reply(1, 0) + reply(zookeeper_client.PING_ID, 0) + reply(2, 0, b"old") + reply(3, -101)
        )
        for byte in answers:
            session.data_received(bytes((byte,)))
        assert await read == b"old"
        with pytest.raises(ConnectionRefusedError, match="-101"):
            await refused

    asyncio.run(run())


def test_a_lost_pipeline_also_fails_later_requests() -> None:
    async def run() -> None:
        connection = Connection()
        connection.connection_made(Wire())
        waiting = connection.request([(b"GET", b"key")])
        connection.connection_lost(None)
        for answer in (waiting, connection.request([(b"GET", b"key")])):
            with pytest.raises(ConnectionResetError):
                await asyncio.wait_for(answer, 1)

    asyncio.run(run())


class Pipeline:
    """A connection whose pipelines the test answers."""

    def __init__(self) -> None:
        self.asked: list[list[tuple[bytes, ...]]] = []
        self.answers: asyncio.Future[list[Any]]

    def request(self, commands: list[tuple[bytes, ...]]) -> asyncio.Future[list[Any]]:
        self.asked.append(commands)
        self.answers = asyncio.get_running_loop().create_future()
        return self.answers


@pytest.mark.parametrize(
    ("release", "names"), [("7.0.15", [b"WAIT"]), ("8.8.0", [b"WAIT", b"WAITAOF"])]
)
def test_a_replica_receives_a_write_before_it_is_asked_about_its_sync(
    monkeypatch: pytest.MonkeyPatch, release: str, names: list[bytes]
) -> None:
    monkeypatch.setattr(redis, "version", lambda *_: release)
    assert [command[0] for command in redis.wait_commands()] == names


def test_writes_share_a_pipeline_and_its_wait_for_a_replica() -> None:
    async def run() -> None:
        pipeline: Any = Pipeline()
        turns = PipelinePool([pipeline], ending=[(b"WAIT",)])
        first, second = turns.request((b"1",)), turns.request((b"2",))
        await asyncio.sleep(0)
        third = turns.request((b"3",))
        await asyncio.sleep(0)
        assert pipeline.asked == [[(b"1",), (b"2",), (b"WAIT",)]]
        pipeline.answers.set_result([b"one", b"two", 1])
        assert (await first, await second) == (b"one", b"two")
        assert pipeline.asked[1:] == [[(b"3",), (b"WAIT",)]]
        pipeline.answers.set_result([b"OK", 0])
        with pytest.raises(TimeoutError, match="no replica"):
            await third

    asyncio.run(run())
