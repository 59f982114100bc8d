"""A real client of gRPC, with and without TLS."""

import socket
import ssl
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from raycons.errors import BadArgument
from raycons.features.etcd.server.listening import TlsFiles, listen
from tests.features.etcd.certificates import Authority, Pair

from .fake_routes import (
    CHAT,
    CRASH,
    DEADLINE_S,
    ECHO,
    FAIL,
    HOLD,
    LOOPS,
    WHO,
    ZEROS,
    RunningServer,
    running,
)

OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]


@pytest.fixture(params=LOOPS)
def fake_handlers(request: pytest.FixtureRequest) -> Iterator[RunningServer]:
    with running(request.param) as fake_handlers:
        yield fake_handlers


@pytest.fixture
def channel(fake_handlers: RunningServer) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(f"127.0.0.1:{fake_handlers.server.port}", OPTIONS) as channel:
        yield channel


def refusal(channel: grpc.Channel, path: str, request: bytes, **options: object) -> tuple[str, str]:
    with pytest.raises(grpc.RpcError) as raised:
        channel.unary_unary(path)(request, timeout=DEADLINE_S, **options)
    return raised.value.code().name, raised.value.details()


@pytest.mark.slow
def test_calls_of_all_sizes_run_side_by_side(channel: grpc.Channel) -> None:
    sizes = [0, 1, 16379, 16380, 70_000, 2 << 20, *range(100)]
    requests = [bytes([size % 251]) * size for size in sizes]
    calls = [channel.unary_unary(ECHO).future(each, timeout=DEADLINE_S) for each in requests]
    assert [call.result() for call in calls] == requests
    assert channel.unary_unary(ZEROS)(b"20000000", timeout=DEADLINE_S) == bytes(20_000_000)


def test_a_stream_goes_both_ways(channel: grpc.Channel) -> None:
    requests = [b"a", b"", *[bytes(900_000)] * 6, b"z"]
    assert list(channel.stream_stream(CHAT)(iter(requests), timeout=DEADLINE_S)) == requests


def test_errors_arrive_with_code_and_text(channel: grpc.Channel) -> None:
    text = "100% käse\n☃"
    assert refusal(channel, FAIL, text.encode()) == ("NOT_FOUND", text)
    assert refusal(channel, FAIL, "☃".encode() * 50_000)[0] == "NOT_FOUND"
    assert refusal(channel, CRASH, b"") == ("INTERNAL", "the server has failed with IndexError")
    assert refusal(channel, "/toy/No", b"") == (
        "UNIMPLEMENTED",
        "unknown method No for service toy",
    )
    assert refusal(channel, ECHO, bytes(3_000_000)) == (
        "RESOURCE_EXHAUSTED",
        "grpc: received message larger than max (3000000 vs. 2097152)",
    )
    assert refusal(channel, ECHO, bytes(1000), compression=grpc.Compression.Gzip) == (
        "UNIMPLEMENTED",
        'grpc: Decompressor is not installed for grpc-encoding "gzip"',
    )
    assert channel.unary_unary(ECHO)(b"still", timeout=DEADLINE_S) == b"still"


def test_a_handler_sees_metadata_and_cancellation(
    fake_handlers: RunningServer, channel: grpc.Channel
) -> None:
    future = channel.unary_unary(HOLD).future(b"", metadata=[("token", "secret")])
    call = fake_handlers.held.get(timeout=DEADLINE_S)
    assert call.metadata["token"] == "secret"
    future.cancel()
    assert fake_handlers.cancelled.get(timeout=DEADLINE_S) is call


def test_closing_cancels_calls_and_frees_the_port(
    fake_handlers: RunningServer, channel: grpc.Channel
) -> None:
    future = channel.unary_unary(HOLD).future(b"", timeout=DEADLINE_S)
    call = fake_handlers.held.get(timeout=DEADLINE_S)
    assert fake_handlers.server.connections == 1
    with pytest.raises(OSError, match="in use"):
        fake_handlers.wait(listen(fake_handlers.routes, *fake_handlers.address))
    fake_handlers.wait(fake_handlers.server.close())
    assert fake_handlers.cancelled.get_nowait() is call
    fake_handlers.server = fake_handlers.wait(listen(fake_handlers.routes, *fake_handlers.address))
    assert future.code() == grpc.StatusCode.UNAVAILABLE
    assert fake_handlers.held.empty()


def secure(
    fake_handlers: RunningServer, authority: Authority, pair: Pair | None = None
) -> grpc.Channel:
    paths = [authority.certificate, *reversed(pair or ())]
    credentials = grpc.ssl_channel_credentials(*(Path(path).read_bytes() for path in paths))
    return grpc.secure_channel(f"127.0.0.1:{fake_handlers.server.port}", credentials, OPTIONS)


@pytest.mark.parametrize("loop", LOOPS)
def test_tls_serves_both_versions_of_http(tmp_path: Path, loop: str) -> None:
    authority = Authority(tmp_path)
    with running(loop, tls=TlsFiles(*authority.issue("server"))) as fake_handlers:
        with socket.create_connection(fake_handlers.address, DEADLINE_S) as plain:
            plain.sendall(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n")
            assert b"well" not in plain.makefile("rb").read()
        with secure(fake_handlers, authority) as channel:
            assert channel.unary_unary(WHO)(b"", timeout=DEADLINE_S) == b"None"
            assert channel.unary_unary(ECHO)(bytes(2 << 20), timeout=DEADLINE_S) == bytes(2 << 20)
        context = ssl.create_default_context(cafile=authority.certificate)
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        url = f"https://127.0.0.1:{fake_handlers.server.port}/health?now"
        with urllib.request.build_opener(*handlers).open(url, timeout=DEADLINE_S) as page:
            assert page.read() == b"well now"


def test_only_clients_of_the_authority_are_served(tmp_path: Path) -> None:
    authority, other = Authority(tmp_path), Authority(tmp_path, "other")
    with running(tls=TlsFiles(*authority.issue("server"), authority.certificate)) as fake_handlers:
        for pair in None, other.issue("alice"):
            with secure(fake_handlers, authority, pair) as channel:
                assert refusal(channel, ECHO, b"a")[0] == "UNAVAILABLE"
        with secure(fake_handlers, authority, authority.issue("alice")) as channel:
            assert channel.unary_unary(WHO)(b"", timeout=DEADLINE_S) == b"alice"
        assert not fake_handlers.seen


def test_unusable_files_are_named(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("server")
    for tls, name in (
        (TlsFiles(str(tmp_path / "missing"), key), "missing"),
        (TlsFiles(certificate, authority.issue("another").key), "another.key"),
        (TlsFiles(certificate, key, key), "the authority .*server.key"),
        (TlsFiles(certificate, key, ""), "the authority"),
    ):
        with pytest.raises(BadArgument, match=name), running(tls=tls):
            pass
