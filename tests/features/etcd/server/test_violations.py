"""Clients that break the rules of HTTP/2, or the limits of one connection."""

import pytest

from raycons.features.etcd.server.contract import Code
from raycons.features.etcd.server.frames import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    GOAWAY,
    HEADERS,
    PADDED,
    PING,
    PRIORITIZED,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTING,
    SETTINGS,
    WINDOW_UPDATE,
    ErrorCode,
    encode_frame,
)
from raycons.features.etcd.server.http2 import IDLE_FRAMES
from raycons.features.etcd.server.limits import ServerLimits

from .fake_routes import CHAT, ECHO, FAIL, HOLD
from .in_memory import (
    GREETING,
    Client,
    InMemorySession,
    block,
    goaway_of,
    opening,
    parsed,
    prefixed,
    request,
)

A_PING = encode_frame(PING, 0, 0, bytes(8))
LARGEST = (2**31 - 1).to_bytes(4)
BIG_FIELD = b"\x40\x01a\x7f\x81\x1e" + b"v" * 3968  # enters the table
# Each follows a finished request on stream 1, and an open one on stream 3.
VIOLATIONS = {
    "PROTOCOL_ERROR": [
        encode_frame(DATA, 0, 0, b"a"),
        encode_frame(DATA, 0, 2, b"a"),
        encode_frame(DATA, 0, 5, b"a"),
        encode_frame(DATA, PADDED, 3, b"\2a"),
        encode_frame(DATA, PADDED, 3),
        opening(0),
        opening(4),
        opening(3),
        encode_frame(HEADERS, 0, 5, block()) + A_PING,
        encode_frame(HEADERS, 0, 5, block()) + encode_frame(CONTINUATION, END_HEADERS, 7),
        encode_frame(CONTINUATION, END_HEADERS, 3),
        encode_frame(PUSH_PROMISE, END_HEADERS, 3, bytes(4)),
        encode_frame(PING, 0, 1, bytes(8)),
        encode_frame(SETTINGS, 0, 1),
        encode_frame(GOAWAY, 0, 1, bytes(8)),
        encode_frame(PRIORITY, 0, 0, bytes(5)),
        encode_frame(RST_STREAM, 0, 0, bytes(4)),
        encode_frame(RST_STREAM, 0, 5, bytes(4)),
        encode_frame(WINDOW_UPDATE, 0, 0, bytes(4)),
        encode_frame(WINDOW_UPDATE, 0, 5, LARGEST),
        encode_frame(SETTINGS, 0, 0, SETTING.pack(2, 2)),
        encode_frame(SETTINGS, 0, 0, SETTING.pack(5, 100)),
    ],
    "FRAME_SIZE_ERROR": [
        encode_frame(DATA, 0, 3, bytes(16385))[:9],
        encode_frame(HEADERS, END_HEADERS | PRIORITIZED, 5, bytes(4)),
        encode_frame(PING, 0, 0, bytes(7)),
        encode_frame(PRIORITY, 0, 1, bytes(4)),
        encode_frame(RST_STREAM, 0, 1, bytes(5)),
        encode_frame(WINDOW_UPDATE, 0, 0, b"\1"),
        encode_frame(GOAWAY, 0, 0, bytes(7)),
        encode_frame(SETTINGS, 0, 0, bytes(5)),
        encode_frame(SETTINGS, ACK, 0, bytes(6)),
    ],
    "FLOW_CONTROL_ERROR": [
        encode_frame(WINDOW_UPDATE, 0, 0, LARGEST),
        encode_frame(WINDOW_UPDATE, 0, 1, LARGEST),
        encode_frame(SETTINGS, 0, 0, SETTING.pack(4, 2**31)),
        encode_frame(WINDOW_UPDATE, 0, 1, b"\0\0\0\1")
        + encode_frame(SETTINGS, 0, 0, b"\0\4" + LARGEST),
        encode_frame(DATA, 0, 3, prefixed(b"pause")) + encode_frame(DATA, 0, 3, bytes(16384)) * 64,
    ],
    "STREAM_CLOSED": [encode_frame(DATA, 0, 1, b"a")],
    "COMPRESSION_ERROR": [encode_frame(HEADERS, END_HEADERS, 5, b"\xff")],
    "ENHANCE_YOUR_CALM": [
        encode_frame(HEADERS, END_HEADERS, 5, block() + BIG_FIELD + b"\xbe" * 10_000),
        encode_frame(HEADERS, 0, 5) + encode_frame(CONTINUATION, 0, 5) * 100,
        encode_frame(HEADERS, 0, 5) + encode_frame(CONTINUATION, 0, 5, bytes(10_000)) * 2,
        A_PING * (IDLE_FRAMES + 1),
        encode_frame(SETTINGS, 0, 0) * 300,
        encode_frame(DATA, 0, 3) * (IDLE_FRAMES + 1),
        encode_frame(200, 0, 0) * (IDLE_FRAMES + 1),
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "number"), [(error, n) for error, all in VIOLATIONS.items() for n in range(len(all))]
)
def test_a_violation_ends_the_connection_and_disowns_no_call(error: str, number: int) -> None:
    wire = InMemorySession()
    wire.exchange(GREETING + request(1, HOLD) + opening(3, CHAT))
    output = wire.exchange(VIOLATIONS[error][number])
    assert goaway_of(output) == (3, error)
    assert RST_STREAM not in [kind for kind, *_ in parsed(output)]
    assert (wire.session.closed, wire.cancelled.qsize()) == (True, 2)


def test_the_preface_must_end_with_settings() -> None:
    assert goaway_of(InMemorySession().exchange(request(1))) == (0, "PROTOCOL_ERROR")


def test_what_the_standard_says_to_ignore_is_ignored() -> None:
    wire = InMemorySession()
    late = encode_frame(DATA, 0, 1, b"a") + encode_frame(RST_STREAM, 0, 1, bytes(4))
    late += encode_frame(WINDOW_UPDATE, 0, 1, LARGEST) + encode_frame(GOAWAY, 0, 0, bytes(8))
    unknown = encode_frame(200, 0xFF, 9, b"?") + encode_frame(SETTINGS, 0, 0, SETTING.pack(99, 1))
    padded = encode_frame(HEADERS, END_HEADERS | PADDED | 0x40, 3, b"\2" + block() + b"\0\0")
    with_reserved_bit = encode_frame(DATA, 1, 3 | 1 << 31, prefixed(b"b"))
    wire.exchange(GREETING + request(1, ECHO, b"a") + late + unknown + padded + with_reserved_bit)
    assert (wire.seen, wire.session.closed) == ([b"a", b"b"], False)


def test_only_streams_that_no_handler_has_seen_are_refused() -> None:
    wire = InMemorySession(streams=2)
    malformed = encode_frame(HEADERS, END_HEADERS, 1, b"\x82")
    output = wire.exchange(GREETING + malformed + b"".join(request(n, HOLD) for n in (3, 5, 7)))
    resets = {n: int.from_bytes(why) for kind, _, n, why in parsed(output) if kind == RST_STREAM}
    assert (resets, wire.held.qsize()) == (
        {1: ErrorCode.PROTOCOL_ERROR, 7: ErrorCode.REFUSED_STREAM},
        2,
    )


def cancelled(streams: range) -> bytes:
    return b"".join(request(n, HOLD) + encode_frame(RST_STREAM, 0, n, bytes(4)) for n in streams)


def test_a_client_may_cancel_all_its_calls_every_second_but_no_faster() -> None:
    wire = InMemorySession(streams=10)
    wire.exchange(GREETING)
    for second in range(5):
        wire.exchange(cancelled(range(20 * second + 1, 20 * second + 21, 2)))
        wire.session.check_timeouts(second)
    assert goaway_of(wire.exchange(cancelled(range(101, 2001, 2)))) == (141, "ENHANCE_YOUR_CALM")
    assert wire.held.qsize() == wire.cancelled.qsize() == 50 + 21


def test_pings_between_responses_are_no_flood() -> None:
    wire = InMemorySession()
    wire.exchange(GREETING)
    for stream in 1, 3, 5:
        wire.exchange(request(stream) + A_PING * (IDLE_FRAMES // 2))
    assert not wire.session.closed


def more_window(stream: int) -> bytes:
    """What grpcio sends once or twice with every call."""
    return encode_frame(WINDOW_UPDATE, 0, stream, (5).to_bytes(4))


def test_calls_that_all_fail_are_no_flood() -> None:
    wire = InMemorySession()
    streams = range(1, 2 * IDLE_FRAMES + 2, 2)
    wire.exchange(GREETING + b"".join(request(n, FAIL) + more_window(n) for n in streams))
    assert not wire.session.closed


def test_opening_all_allowed_calls_and_cancelling_them_at_once_is_no_flood() -> None:
    wire = InMemorySession()
    streams = range(1, 2 * ServerLimits().streams, 2)
    wire.exchange(GREETING + b"".join(request(n, HOLD) + more_window(n) for n in streams))
    wire.exchange(
        b"".join(more_window(n) + encode_frame(RST_STREAM, 0, n, bytes(4)) for n in streams)
    )
    assert (wire.cancelled.qsize(), wire.session.closed) == (len(streams), False)


@pytest.mark.slow
def test_a_client_that_pings_and_never_reads_is_dismissed() -> None:
    wire = InMemorySession()
    wire.exchange(GREETING)
    wire.session.set_blocked(True)
    unread = b""
    for second in range(20):
        unread += wire.exchange(A_PING * IDLE_FRAMES * (second > 0))
        wire.session.check_timeouts(second)
    assert goaway_of(unread) == (0, "ENHANCE_YOUR_CALM")
    assert len(unread) < 1_300_000


def test_a_slow_message_ends_its_call_and_a_silent_stream_stays() -> None:
    client = Client(request_s=5)
    slow, without_body, silent, paused = (client.open(path) for path in (CHAT, ECHO, CHAT, CHAT))
    client.send(slow, (1000).to_bytes(5))
    client.send(silent, prefixed(b"a"))
    client.send(paused, prefixed(b"pause", b"a"))
    client.call(HOLD)
    for second in range(7):
        assert not client.ended
        client.send(slow, b"x")
        client.session.check_timeouts(second)
    client.exchange_until_idle()
    assert client.ended == {slow, without_body}
    assert client.status(slow) == (Code.CANCELLED, b"the request did not arrive within 5 s")


@pytest.mark.parametrize("start", [opening(1)[:20], encode_frame(HEADERS, 0, 1, block())])
def test_a_frame_or_block_without_end_ends_the_connection(start: bytes) -> None:
    wire = InMemorySession(request_s=5)
    wire.exchange(GREETING + start)
    for second in range(7):
        assert not wire.session.closed
        wire.session.check_timeouts(second)
    assert goaway_of(wire.exchange()) == (0, "ENHANCE_YOUR_CALM")
