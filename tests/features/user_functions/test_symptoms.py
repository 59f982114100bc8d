"""The errors of real HTTP clients show whether a service is down."""

import asyncio
import errno
import socket
import ssl
import struct
import threading
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import aiohttp
import httpx
import pytest
import requests

from raycons import File, GiveUp
from raycons.features.user_functions.symptoms import Symptom, symptom_of
from tests.features.etcd.certificates import Authority

DIRECT = [("grpc.enable_http_proxy", 0)]


class Api(BaseHTTPRequestHandler):
    """Answers with the status in the path, or hangs up."""

    def do_GET(self) -> None:
        if status := int(self.path.split("/")[1]):
            self.send_error(status)

    def end_headers(self) -> None:
        if "/final" in self.path:
            self.send_header("x-should-retry", "false")
        super().end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def api() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def with_requests(url: str, timeout: float) -> None:
    with requests.Session() as session:
        session.trust_env = False
        session.get(url, timeout=timeout).raise_for_status()


def with_aiohttp(url: str, timeout: float) -> None:
    async def get() -> None:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout)) as session:
            await session.get(url, raise_for_status=True)

    asyncio.run(get())


def with_urllib(url: str, timeout: float) -> None:
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=timeout)


def with_httpx(url: str, timeout: float) -> None:
    httpx.get(url, timeout=timeout, trust_env=False).raise_for_status()


def with_openai(url: str, timeout: float) -> None:
    import openai  # slow to import

    direct = openai.DefaultHttpxClient(trust_env=False)
    with openai.OpenAI(api_key="test", base_url=url, max_retries=0, http_client=direct) as client:
        client.models.list(timeout=timeout)


def with_boto3(url: str, timeout: float) -> None:
    import boto3
    from botocore.config import Config

    config = Config(retries={"max_attempts": 0}, read_timeout=timeout, proxies={})
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    boto3.client("lambda", "us-east-1", endpoint_url=url, config=config, **keys).list_functions()


STATUSES = {
    Symptom.THROTTLED: (429,),
    Symptom.DENIED: (401, 403),
    Symptom.UNAVAILABLE: (408, 503, 529),
    Symptom.SERVICE: (0, 500, 504),
    Symptom.UNKNOWN: (400, 404, 501),
}


def symptom(call: Callable[..., object], *arguments: object) -> Symptom:
    try:
        call(*arguments)
    except Exception as error:  # noqa: BLE001  each library has its own
        getattr(error, "close", int)()
        return symptom_of(error)
    raise AssertionError("it has not raised")


CLIENTS = pytest.mark.parametrize(
    "get", [with_requests, with_aiohttp, with_urllib, with_httpx, with_openai, with_boto3]
)


@pytest.mark.slow
@CLIENTS
def test_the_errors_of_a_client(get: Callable[[str, float], None], api: str) -> None:
    for expected, statuses in STATUSES.items():
        assert {symptom(get, f"{api}/{status}", 30) for status in statuses} == {expected}
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        assert symptom(get, url, 1) is Symptom.UNAVAILABLE  # refused
        server.listen()
        assert symptom(get, url, 0.02) is Symptom.SERVICE  # silent
        try:
            raise ConnectionRefusedError
        except OSError:  # the function falls back to another server
            assert symptom(get, url, 0.02) is symptom(get, f"{api}/0", 30) is Symptom.SERVICE


@pytest.mark.slow
@CLIENTS
def test_a_backup_that_refuses_does_not_undo_the_first_request(
    get: Callable[[str, float], None], api: str
) -> None:
    def fall_back(primary: str, timeout: float, backup: str) -> None:
        try:
            get(primary, timeout)
        except Exception as error:  # noqa: BLE001  each library has its own
            getattr(error, "close", int)()
            get(backup, 30)

    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        silent, refusing = (f"http://127.0.0.1:{it.getsockname()[1]}" for it in (listening, closed))
        assert symptom(fall_back, silent, 0.02, refusing) is Symptom.SERVICE
        assert symptom(fall_back, f"{api}/500", 30, f"{api}/429") is Symptom.SERVICE
        assert symptom(fall_back, f"{api}/503", 30, refusing) is Symptom.UNAVAILABLE


@pytest.mark.slow
@pytest.mark.parametrize("get", [with_requests, with_httpx, with_openai, with_boto3])
def test_a_timeout_while_connecting_has_no_effect(
    get: Callable[[str, float], None], api: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def time_out(*_: object) -> None:
        raise TimeoutError

    monkeypatch.setattr(socket.socket, "connect", time_out)
    assert symptom(get, api, 30) is Symptom.UNAVAILABLE


@pytest.mark.slow
@pytest.mark.parametrize("get", [with_aiohttp, with_httpx, with_openai])
def test_a_reset_during_the_tls_handshake_has_no_effect(get: Callable[[str, float], None]) -> None:
    def reset() -> None:
        with server.accept()[0] as connection:
            connection.recv(1)  # closing it with unread data resets it

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=reset, daemon=True).start()
        url = f"https://127.0.0.1:{server.getsockname()[1]}"
        assert symptom(get, url, 30) is Symptom.UNAVAILABLE


@pytest.mark.slow
def test_the_errors_of_aws_google_and_grpc() -> None:
    from botocore.exceptions import ClientError
    from grpc import StatusCode, aio

    google = pytest.importorskip("google.api_core.exceptions")
    response = {"Error": {"Code": "Throttling"}, "ResponseMetadata": {"HTTPStatusCode": 400}}
    assert symptom_of(ClientError(response, "Translate")) is Symptom.THROTTLED
    for expected, statuses in STATUSES.items():
        assert {symptom_of(google.from_http_status(it, "")) for it in statuses if it} == {expected}
    codes = "RESOURCE_EXHAUSTED", "UNAUTHENTICATED", "UNAVAILABLE", "DEADLINE_EXCEEDED", "NOT_FOUND"
    errors = [aio.AioRpcError(StatusCode[code], aio.Metadata(), aio.Metadata()) for code in codes]
    assert [*map(symptom_of, errors)] == [*STATUSES]


def test_the_codes_that_botocore_retries_are_transient() -> None:
    from botocore.exceptions import ClientError
    from botocore.retries import standard

    def of(code: str) -> Symptom:
        response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": 400}}
        return symptom_of(ClientError(response, "Put"))

    throttled = standard.ThrottledRetryableChecker._THROTTLED_ERROR_CODES
    assert {*map(of, throttled)} == {Symptom.THROTTLED}
    assert all(
        of(it).is_transient for it in standard.TransientRetryableChecker._TRANSIENT_ERROR_CODES
    )
    assert {of(it[0].lower() + it[1:]) for it in throttled} == {Symptom.THROTTLED}
    assert of("accessDeniedException") is Symptom.DENIED
    assert of("TextSizeLimitExceededException") is Symptom.UNKNOWN


def test_openai_retries_a_conflict_unless_the_server_objects(api: str) -> None:
    assert symptom(with_openai, f"{api}/409", 30) is Symptom.SERVICE
    assert symptom(with_openai, f"{api}/500/final", 30) is Symptom.UNKNOWN


def test_a_grpc_message_that_is_too_large_is_no_rate_limit() -> None:
    import grpc

    google = pytest.importorskip("google.api_core.exceptions")
    reply = {"m": grpc.unary_unary_rpc_method_handler(lambda *_: bytes(5 << 20))}
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("s", reply)])
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        with (
            grpc.insecure_channel(address, DIRECT) as channel,
            pytest.raises(grpc.RpcError) as raised,
        ):
            channel.unary_unary("/s/m")(b"", timeout=60)
        server.stop(None).wait()
    assert raised.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert (
        symptom_of(raised.value)
        is symptom_of(google.from_grpc_error(raised.value))
        is Symptom.UNKNOWN
    )


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("policy", ["pick_first", "round_robin"])
def test_a_grpc_call_may_have_had_an_effect_once_it_was_sent(policy: str, resets: bool) -> None:
    import grpc

    options = [*DIRECT, ("grpc.lb_policy_name", policy)]
    google = pytest.importorskip("google.api_core.exceptions")

    def call(after: bytes) -> set[Symptom]:
        """The server hangs up when it has received `after`."""
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            grpc.insecure_channel(f"127.0.0.1:{server.getsockname()[1]}", options) as channel,
        ):
            reply = channel.unary_unary("/s/m").future(b"request", timeout=60)
            server.settimeout(60)
            with server.accept()[0] as peer:
                peer.settimeout(60)
                peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
                if after:
                    peer.sendall(b"\0\0\0\4\0\0\0\0\0")  # an empty SETTINGS frame of HTTP/2
                received = b""
                while after not in received and (more := peer.recv(4096)):
                    received += more
            assert reply.code() is grpc.StatusCode.UNAVAILABLE
            return {symptom_of(reply), symptom_of(google.from_grpc_error(reply))}

    assert call(after=b"") == {Symptom.UNAVAILABLE}
    assert call(after=b"request") == {Symptom.SERVICE}


def with_grpc(url: str, timeout: float) -> None:
    import grpc

    address = url.removeprefix("https://")
    with grpc.secure_channel(address, grpc.ssl_channel_credentials(), DIRECT) as channel:
        channel.unary_unary("/s/m")(b"", timeout=timeout)


@pytest.mark.slow
@pytest.mark.parametrize("get", [*CLIENTS.args[1], with_grpc])
def test_an_untrusted_certificate_is_no_outage(
    get: Callable[[str, float], None], tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path).issue("api"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        found = symptom(get, f"https://127.0.0.1:{server.server_port}", 60)
        server.shutdown()
    assert found is Symptom.UNKNOWN


def test_causes_and_groups_count_unless_the_function_gives_up() -> None:
    wrapped, given_up = RuntimeError(), GiveUp()
    wrapped.__cause__ = given_up.__cause__ = ConnectionResetError()
    assert (symptom_of(wrapped), symptom_of(given_up)) == (Symptom.SERVICE, Symptom.ROW)
    assert symptom_of(ExceptionGroup("", [wrapped, TimeoutError()])) is Symptom.SERVICE
    assert symptom_of(ExceptionGroup("", [wrapped, KeyError()])) is Symptom.UNKNOWN
    wrapped.__cause__ = wrapped
    assert symptom_of(wrapped) is Symptom.UNKNOWN


@pytest.mark.parametrize(
    ("number", "expected"),
    [(errno.ESTALE, Symptom.INPUT), (errno.EACCES, Symptom.ACCESS), (errno.ENOENT, Symptom.ACCESS)],
)
def test_a_forbidden_or_missing_file_is_no_outage(
    number: int, expected: Symptom, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError(number, "no")

    monkeypatch.setattr("raycons.features.jobs.input_files.folders.open", fail, raising=False)
    assert symptom(File(str(tmp_path / "a"), 1, "1").read_bytes) is expected
