"""The limits over all connections, on real sockets: strangers are dismissed, others are served."""

import contextlib
import resource
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import pytest

from raycons.errors import BadArgument
from raycons.features.etcd.server.frames import (
    DATA,
    PING,
    PREFACE,
    SETTING,
    SETTINGS,
    WINDOW_UPDATE,
    encode_frame,
)
from raycons.features.etcd.server.listening import ServerLimits, TlsFiles
from tests.features.etcd.certificates import Authority

from .fake_routes import CHAT, DEADLINE_S, ECHO, HOLD, LOOPS, ZEROS, RunningServer, running
from .in_memory import GREETING, goaway_of, opening, request

Dial = Callable[..., socket.socket]
HELLO = PREFACE + GREETING
WIDE_OPEN = encode_frame(SETTINGS, 0, 0, SETTING.pack(4, 1 << 30))
WIDE_OPEN += encode_frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))
MIB = 1 << 20


@pytest.fixture
def dial() -> Iterator[Dial]:
    with contextlib.ExitStack() as sockets:

        def connect(address: tuple[str, int], data: bytes = b"") -> socket.socket:
            client = sockets.enter_context(socket.create_connection(address, DEADLINE_S))
            client.sendall(data)
            return client

        yield connect


def until_end(client: socket.socket) -> bytes:
    received = bytearray()
    with contextlib.suppress(ConnectionError):
        while data := client.recv(MIB):
            received += data
    return bytes(received)


def await_text(client: socket.socket, text: bytes) -> None:
    received = b""
    while text not in received:
        data = client.recv(MIB)
        assert data
        received = received[-len(text) :] + data


def is_served(client: socket.socket, stream: int = 1) -> None:
    client.sendall(request(stream, ECHO, b"served"))
    await_text(client, b"served")


def held_bytes(fake_handlers: RunningServer) -> int:
    return fake_handlers.do(lambda: fake_handlers.server._connections.held_bytes)


@pytest.mark.slow
@pytest.mark.parametrize("loop", LOOPS)
def test_scanners_are_dismissed_and_a_silent_client_stays(loop: str, dial: Dial) -> None:
    with running(loop, limits=ServerLimits(handshake_s=0.4)) as fake_handlers:
        known = dial(fake_handlers.address, HELLO)
        is_served(known)
        for junk in b"\x16\x03\x01\x02\0\1", b"SSH-2.0-scan\r\n\r\n", b"x" * 100_000:
            assert until_end(dial(fake_handlers.address, junk)).startswith(b"HTTP/1.1 4")
        slow = [
            dial(fake_handlers.address, data) for data in (b"", PREFACE[:12], b"GET / HT", PREFACE)
        ]
        *silence, goodbye = map(until_end, slow)
        assert (silence, goaway_of(goodbye)) == ([b""] * 3, (0, "NO_ERROR"))
        is_served(known, 3)


def test_half_a_handshake_of_tls_is_dismissed(tmp_path: Path, dial: Dial) -> None:
    tls = TlsFiles(*Authority(tmp_path).issue("server"))
    with running(tls=tls, limits=ServerLimits(handshake_s=0.1)) as fake_handlers:
        for client in (
            dial(fake_handlers.address),
            dial(fake_handlers.address, b"\x16\x03\x01\x02\0\1"),
        ):
            until_end(client)


@pytest.mark.parametrize("loop", LOOPS)
def test_a_new_connection_replaces_an_idle_one_and_never_a_busy_one(loop: str, dial: Dial) -> None:
    with running(loop, limits=ServerLimits(connections=3)) as fake_handlers:
        busy = dial(fake_handlers.address, HELLO + request(1, HOLD))
        fake_handlers.held.get(timeout=DEADLINE_S)
        slow = dial(fake_handlers.address, HELLO + opening(1))
        is_served(slow, 3)
        recent = dial(fake_handlers.address, HELLO)
        is_served(recent)
        new = dial(fake_handlers.address, HELLO)
        is_served(new)
        assert goaway_of(until_end(slow)[-17:]) == (3, "NO_ERROR")
        for client in recent, new:
            client.sendall(request(3, HOLD))
            fake_handlers.held.get(timeout=DEADLINE_S)
        assert until_end(dial(fake_handlers.address)) == b""
        is_served(busy, 3)
        assert fake_handlers.cancelled.empty()


def test_a_flood_of_strangers_displaces_only_strangers(dial: Dial) -> None:
    with running(limits=ServerLimits(connections=16)) as fake_handlers:
        known = dial(fake_handlers.address, HELLO)
        is_served(known)
        for _ in range(100):
            dial(fake_handlers.address)
        is_served(dial(fake_handlers.address, HELLO))
        is_served(known, 3)
        assert fake_handlers.server.connections == 16


SERVER = """
import resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
from tests.features.etcd.server.fake_routes import running
with running(sys.argv[1]) as fake_handlers:
    print(fake_handlers.server.port, flush=True)
    sys.stdin.read()
"""


@pytest.mark.long
@pytest.mark.parametrize("loop", LOOPS)
def test_ten_thousand_idle_connections_leave_descriptors_for_others(loop: str, dial: Dial) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 1 << 16), most))
    command, root = [sys.executable, "-c", SERVER, loop], Path(__file__).parents[4]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=root
    ) as server:
        address = "127.0.0.1", int(server.stdout.readline())
        for number in range(10_000):
            dial(address, HELLO * (number % 2))
            if number % 50 == 0:  # before the backlog is full, which would cost a second
                is_served(dial(address, HELLO))
    assert server.returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize("loop", LOOPS)
def test_unfinished_requests_of_all_connections_are_bounded(loop: str, dial: Dial) -> None:
    start = (
        encode_frame(DATA, 0, 1, (2 * MIB).to_bytes(5))
        + encode_frame(DATA, 0, 1, bytes(16384)) * 60
    )
    with running(loop, limits=ServerLimits(buffered_bytes=4 * MIB)) as fake_handlers:
        modest = dial(fake_handlers.address, HELLO + request(1, HOLD))
        for _ in range(12):
            is_served(dial(fake_handlers.address, HELLO + opening(1) + start), 3)
            assert MIB // 2 < held_bytes(fake_handlers) <= 4 * MIB
        is_served(modest, 3)
        assert fake_handlers.cancelled.empty()


@pytest.mark.parametrize("loop", LOOPS)
def test_unread_responses_end_their_own_calls(loop: str, dial: Dial) -> None:
    with running(loop, limits=ServerLimits(buffered_bytes=8 * MIB)) as fake_handlers:
        client = dial(
            fake_handlers.address, HELLO + WIDE_OPEN + opening(1, CHAT) + opening(3, CHAT)
        )
        flooded, _ = (fake_handlers.held.get(timeout=DEADLINE_S) for _ in range(2))
        for _ in range(100):
            fake_handlers.do(lambda: flooded.send(bytes(MIB)))
            assert held_bytes(fake_handlers) <= 8 * MIB
            if not fake_handlers.cancelled.empty():
                break
        assert list(fake_handlers.cancelled.queue) == [flooded]
        is_served(client, 5)


@pytest.mark.parametrize("loop", LOOPS)
def test_a_slow_reader_of_json_congests_its_call(loop: str, dial: Dial) -> None:
    with running(loop) as fake_handlers:
        client = dial(fake_handlers.address, b"POST /v3/watch HTTP/1.1\r\nHost: a\r\n\r\n")
        call = fake_handlers.held.get(timeout=DEADLINE_S)
        large = b"\x32\x80\x80\x04" + b"r" * 65536  # a reason for a cancellation

        def send() -> bool:
            call.send(large)
            return call.congested

        assert any(fake_handlers.do(send) for _ in range(1000))
        fake_handlers.do(lambda: call.send(b"\x32\x04last"))
        await_text(client, b"last")
        fake_handlers.wait(call.drained())
        assert fake_handlers.cancelled.empty()


def test_one_reply_may_exceed_the_limit() -> None:
    options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
    with (
        running(limits=ServerLimits(buffered_bytes=MIB)) as fake_handlers,
        grpc.insecure_channel(f"127.0.0.1:{fake_handlers.server.port}", options) as channel,
    ):
        assert len(channel.unary_unary(ZEROS)(b"9000000", timeout=DEADLINE_S)) == 9_000_000


@pytest.mark.slow
@pytest.mark.parametrize("loop", LOOPS)
def test_a_flood_from_a_client_that_never_reads_ends(loop: str, dial: Dial) -> None:
    with running(loop) as fake_handlers:
        flooder = dial(fake_handlers.address, HELLO)
        with pytest.raises(ConnectionError):
            flooder.sendall(encode_frame(PING, 0, 0, bytes(8)) * 3_000_000)
        is_served(dial(fake_handlers.address, HELLO))


@pytest.mark.slow
def test_closing_does_not_wait_for_a_client_that_never_reads(dial: Dial) -> None:
    with running() as fake_handlers:
        dial(
            fake_handlers.address,
            HELLO + WIDE_OPEN + request(1, ZEROS, b"30000000") + request(3, HOLD),
        )
        fake_handlers.held.get(timeout=DEADLINE_S)
    assert fake_handlers.cancelled.qsize() == 1


def test_a_limit_must_be_positive() -> None:
    with pytest.raises(BadArgument, match="streams must be above 0"):
        ServerLimits(streams=0)
