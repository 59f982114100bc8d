"""The JSON gateway and the pages. The expected statuses and bodies are those of etcd 3.4.23."""

import base64
import contextlib
import http.client
import json
import socket
from collections.abc import Iterator

import pytest

from raycons.features.etcd.schema import METHODS, message_class
from raycons.features.etcd.server.contract import Code, Status
from raycons.features.etcd.server.http1 import Http1
from raycons.features.etcd.server.json_messages import BadJson, from_json

from .fake_routes import DEADLINE_S, LOOPS, RunningServer, running
from .in_memory import Client, InMemorySession, fields

Connection = http.client.HTTPConnection
WATCH = b'{"create_request":{"key":"YQ=="}}'
CHUNKED = b"POST /v3/%b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"


@pytest.fixture
def fake_handlers() -> Iterator[RunningServer]:
    with running() as fake_handlers:
        yield fake_handlers


@pytest.fixture
def web(fake_handlers: RunningServer) -> Iterator[Connection]:
    with contextlib.closing(Connection(*fake_handlers.address, timeout=DEADLINE_S)) as connection:
        yield connection


def ask(web: Connection, line: str, body: bytes = b"", **headers: str) -> tuple[int, bytes]:
    web.request(*line.split(), body, {name.replace("_", "-"): v for name, v in headers.items()})
    response = web.getresponse()
    return response.status, response.read()


def post(path: bytes, body: bytes) -> bytes:
    return b"POST /v3/%b HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%b" % (
        path,
        len(body),
        body,
    )


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


def test_one_connection_serves_calls_pages_and_refusals(web: Connection) -> None:
    web.connect()
    first = web.sock
    for version in "v3", "v3beta", "v3alpha":
        put = b'{"key":"YQ==","lease":9223372036854775807}'
        answer = b'{"prev_kv":{"key":"YQ==","lease":"9223372036854775807"}}'
        assert ask(web, f"POST /{version}/kv/put", put) == (200, answer)
    assert ask(web, "POST /v3/kv/put") == (200, b'{"prev_kv":{}}')
    assert ask(web, "GET /health?a=b") == (200, b"well a=b")
    assert ask(web, "GET /health", Connection="Upgrade", Upgrade="h2c") == (200, b"well ")
    assert ask(web, "GET /broken")[0] == 500
    assert ask(web, "POST /v3/nothing", b"{}") == (404, b"Not Found\n")
    assert ask(web, "GET /nothing") == (404, b"404 page not found\n")
    assert ask(web, "GET /v3/kv/put") == ask(web, "POST /health") == (405, b"Method Not Allowed\n")
    assert ask(web, "HEAD /health") == (405, b"")
    assert web.sock is first


def test_the_v2_api_and_websockets_are_refused_by_name(web: Connection) -> None:
    for line in ("GET /v2/keys/a", "PUT /v2/keys/a?value=1", "GET /v2"):
        status, text = ask(web, line)
        assert (status, b"v2 API is not supported" in text) == (404, True)
    upgrade = {"Connection": "Upgrade", "Upgrade": "WebSocket", "Origin": "http://127.0.0.1"}
    status, text = ask(web, "GET /v3/watch", **upgrade)
    assert (status, b"WebSockets are not supported" in text) == (501, True)


@pytest.mark.parametrize("key", [b"a", b"ab", b"\xfb\xff", b"\xfb\xff\xfe", b"\xfb\xff\xfe\xff"])
def test_base64_may_be_url_safe_and_unpadded(key: bytes) -> None:
    kind = message_class("RangeRequest")
    for padded in (base64.b64encode(key), base64.urlsafe_b64encode(key)):
        for text in (padded, padded.rstrip(b"=")):
            assert kind.FromString(from_json(kind, b'{"key":"%b"}' % text)).key == key


def test_both_spellings_and_enums_by_name_or_number_are_read() -> None:
    text = b"""{"compare": [{"target": "CREATE", "createRevision": "0", "key": "YQ\\n=="},
        {"target": 2, "result": "LESS", "mod_revision": 5, "range_end": null}], "unknown": [1],
        "success": [{"requestPut": {"lease": "-3"}}, {"request_range": {}}]} and more"""
    expected = message_class("TxnRequest")(
        compare=[
            {"target": 1, "create_revision": 0, "key": b"a"},
            {"target": 2, "result": 2, "mod_revision": 5},
        ],
        success=[
            {"request_put": {"lease": -3}},
            {"request_range": message_class("RangeRequest")()},
        ],
    )
    assert from_json(message_class("TxnRequest"), text) == expected.SerializeToString()


@pytest.mark.parametrize(
    "compare",
    [
        *(
            b'{"key":%b}' % key
            for key in (b'"fooba"', b'"YQ="', b'"!"', b'"\xc3\xa4"', b"5", b'["YQ=="]')
        ),
        *(b'{"target":%b}' % target for target in (b'"mod"', b"1.5", b"true", b"{}")),
        *(b'{"version":%b}' % n for n in (b'"x"', b"1.5", b"1e999", b"NaN", b"9" * 30, b"[]")),
        *(b"7", b"[]", b"{", b"\xff", b'{"version":1,"lease":1}'),
        pytest.param(b"[" * 5000, id="deep"),
        pytest.param(b'{"unknown":%b}' % (b"[" * 1022 + b"]" * 1022), id="deep and unknown"),
    ],
)
def test_nothing_mistyped_is_taken_for_something_else(compare: bytes) -> None:
    with pytest.raises(BadJson):
        from_json(message_class("TxnRequest"), b'{"compare":[%b]}' % compare)


def test_errors_have_the_statuses_and_the_body_of_etcd(web: Connection) -> None:
    statuses = [408, 500, 400, 504, 404, 409, 403, 429, 412, 409, 400, 501, 500, 503, 500, 401]
    for code, status in enumerate(statuses, 1):
        body = b'{"error":"refused","message":"refused","code":%d}' % code
        assert ask(web, "POST /v3/kv/compaction", b'{"revision":%d}' % code) == (status, body)
    for path, status, code in ("kv/put", 400, 3), ("watch", 500, 2):
        answer = ask(web, f"POST /v3/{path}", b"x")
        assert (answer[0], json.loads(answer[1])["code"]) == (status, code)
    assert ask(web, "POST /v3/kv/put", Grpc_Timeout="soon")[0] == 400
    assert ask(web, "POST /v3/lock/lock", Grpc_Timeout="1m")[0] == 504


def test_only_some_headers_become_metadata(fake_handlers: RunningServer, web: Connection) -> None:
    ask(web, "POST /v3/kv/txn", Authorization="t.1", Grpc_Metadata_HasLeader="true", Cookie="c")
    assert fake_handlers.held.get_nowait().metadata == {"authorization": "t.1", "hasleader": "true"}


def test_a_web_page_cannot_write(fake_handlers: RunningServer, web: Connection) -> None:
    assert ask(web, "POST /v3/kv/put", Origin="http://example.org")[0] == 403
    assert ask(web, "POST /v3/kv/put", Origin="http://example.org", Host="example.org")[0] == 403
    client = Client()
    stream = client.call("/toy/Echo", b"a", ("origin", "null"))
    assert (client.headers[stream][b":status"], client.seen, fake_handlers.seen) == (b"403", [], [])


def test_a_client_that_sends_too_much_still_reads_why(
    fake_handlers: RunningServer, web: Connection
) -> None:
    for size, counted in (3_000_000, 3_000_005), (6_000_000, 8_000_012):
        status, body = ask(
            web, "POST /v3/kv/put", b'{"value":"%b"}' % base64.b64encode(bytes(size))
        )
        text = f"grpc: received message larger than max ({counted} vs. 2097152)"
        assert (status, json.loads(body)["error"]) == (429, text)
    assert ask(web, "POST /v3/kv/txn", b'{"success":[%b{}]}' % (b"{}," * 100_000))[0] == 429
    assert ask(web, "GET /health", Long="x" * 20_000)[0] == 431
    assert not fake_handlers.seen


@pytest.mark.parametrize("loop", LOOPS)
def test_a_watch_outlasts_its_request_and_ends_with_its_client(loop: str) -> None:
    with (
        running(loop) as fake_handlers,
        socket.create_connection(fake_handlers.address, DEADLINE_S) as client,
    ):
        client.sendall(post(b"watch", WATCH))
        with contextlib.closing(http.client.HTTPResponse(client)) as response:
            response.begin()
            assert response.readline() == b'{"result":{"created":true}}\n'
            call = fake_handlers.held.get_nowait()
            fake_handlers.do(
                lambda: call.send(message_class("WatchResponse")(watch_id=3).SerializeToString())
            )
            assert response.readline() == b'{"result":{"watch_id":"3"}}\n'
        assert fake_handlers.seen[-1] == b"finished"
        client.shutdown(socket.SHUT_WR)
        assert fake_handlers.cancelled.get(timeout=DEADLINE_S) is call


def test_requests_are_read_while_responses_flow() -> None:
    wire = InMemorySession(Http1)
    assert wire.exchange(CHUNKED % b"lease/keepalive" + chunk(b'{"ID"')) == b""
    output = wire.exchange(chunk(b':1} {"ID":2}{'))
    results = [chunk(b'{"result":{"ID":"%d","TTL":"5"}}\n' % lease) for lease in (1, 2, 3)]
    assert output.endswith(results[0] + results[1])
    call = wire.held.get_nowait()
    call.pause()
    assert wire.exchange(chunk(b'"ID":3}' + b" " * 100_000) + chunk(b"")) == b""
    assert not wire.session.wants_input
    call.resume()
    assert wire.exchange() == results[2] + chunk(b"")
    assert wire.session.wants_input


def test_a_bad_request_ends_the_requests_of_a_stream_but_not_its_responses() -> None:
    wire = InMemorySession(Http1)
    wire.exchange(CHUNKED % b"watch" + chunk(WATCH + b"x") + chunk(WATCH))
    assert wire.seen[1:] == [b"finished"]
    assert wire.cancelled.empty()


@pytest.mark.parametrize("path", [b"watch", b"election/observe"])
def test_an_error_in_a_stream_has_a_form_of_its_own(path: bytes) -> None:
    wire = InMemorySession(Http1)
    output = wire.exchange(post(path, WATCH))
    wire.held.get_nowait().end(Status(Code.UNAVAILABLE, "no"))
    output += wire.exchange()
    assert output.startswith(b"HTTP/1.1 200" if path == b"watch" else b"HTTP/1.1 503")
    error = b'{"grpc_code":14,"http_code":503,"message":"no","http_status":"Service Unavailable"}'
    assert output.endswith(chunk(b'{"error":%b}' % error) + chunk(b""))


def test_a_response_that_ends_before_its_request_keeps_the_connection_if_the_rest_is_there() -> (
    None
):
    wire = InMemorySession(Http1)
    wire.routes.streaming[METHODS["Watch"].path] = lambda call: call.end()
    assert wire.exchange(post(b"watch", WATCH) * 2).count(b"200 OK") == 2
    assert not wire.session.closed
    wire.exchange(post(b"watch", WATCH)[:-1])
    assert wire.session.closed


def test_a_body_is_invited_only_if_it_may_be_read() -> None:
    head = (
        b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n"
    )
    assert InMemorySession(Http1).exchange(head % 2) == b"HTTP/1.1 100 Continue\r\n\r\n"
    wire = InMemorySession(Http1)
    assert wire.exchange(head % 10**9).startswith(b"HTTP/1.1 429")
    assert wire.session.closed


@pytest.mark.parametrize("path", [b"kv/put", b"watch"])
def test_a_body_without_end_is_refused(path: bytes) -> None:
    wire = InMemorySession(Http1, message_bytes=1000)
    assert b" 429 " in wire.exchange(CHUNKED % path + chunk(b'{"') + chunk(b"a" * 1000) * 7)


@pytest.mark.parametrize("start", [b"GET /hea", post(b"kv/put", b"{}")[:-1], CHUNKED % b"no"])
def test_a_slow_request_ends_its_connection_and_silence_does_not(start: bytes) -> None:
    wire = InMemorySession(Http1, request_s=5)
    wire.exchange(post(b"kv/put", b""))
    for second in range(17):
        assert not wire.session.closed
        wire.exchange(start * (second == 10))
        wire.session.check_timeouts(second)
    wire.exchange()
    assert wire.session.closed


@pytest.mark.slow
def test_a_client_that_does_not_read_gets_no_further_responses() -> None:
    wire = InMemorySession(Http1)
    wire.session.set_blocked(True)
    assert wire.exchange(post(b"kv/put", b"") * 1200) == b""
    assert (len(wire.seen), wire.session.wants_input) == (1, False)
    wire.session.set_blocked(False)
    assert wire.exchange().count(b"200 OK") == 1200


def test_http2_carries_json_too() -> None:
    client = Client()
    for stream, path in (1, "/v3/kv/put"), (3, "/v3/lease/keepalive"), (5, "/v3/no"):
        client.h2.send_headers(stream, fields(path)[:4])
        client.send(stream, b'{"ID":1,"key":"YQ=="}', end=True)
    client.h2.send_headers(7, [(":method", "HEAD"), *fields("/health")[1:4]], end_stream=True)
    client.exchange_until_idle()
    assert [(client.headers[n][b":status"], client.bodies[n]) for n in sorted(client.ended)] == [
        (b"200", b'{"prev_kv":{"key":"YQ=="}}'),
        (b"200", b'{"result":{"ID":"1","TTL":"5"}}\n'),
        (b"404", b"Not Found\n"),
        (b"405", b""),
    ]
