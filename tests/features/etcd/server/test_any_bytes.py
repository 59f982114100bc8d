"""Both parsers, with bytes that are split anywhere or corrupted at random."""

import itertools
import logging
from random import Random

import hpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.features.etcd.server import frames
from raycons.features.etcd.server.frames import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    encode_frame,
)
from raycons.features.etcd.server.http1 import Http1
from raycons.features.etcd.server.http2 import Http2

from .fake_routes import CHAT, ECHO, FAIL, HOLD
from .in_memory import GREETING, InMemorySession, fields, parsed, prefixed

JSON = {
    "/v3/kv/put": b'{"key":"YQ==","value":"Yg==","lease":"7","prevKv":true}',
    "/v3/kv/txn": b'{"compare":[{"target":"MOD","mod_revision":1}],"success":[{"request_put":{}}]}',
    "/v3/lease/keepalive": b'{"ID":1,"x":"}\\"{"} {"ID":"2"}\n{}',
    "/v3/watch": b'{"create_request":{"key":"YQ==","filters":[0,"NODELETE"]}}',
    "/nothing": b"at all",
}


def pieces(data: bytes, random: Random, cuts: int) -> list[bytes]:
    places = sorted(random.randint(0, len(data)) for _ in range(cuts))
    return [data[start:end] for start, end in itertools.pairwise([0, *places, len(data)])]


def http2_frames(random: Random) -> list[bytes]:
    """A valid conversation."""
    encoder, sent = hpack.Encoder(), [GREETING]
    for stream in range(1, 2 * random.randint(1, 5), 2):
        path = random.choice([ECHO, CHAT, HOLD, FAIL, "/toy/No", *JSON])
        head = fields(path, ("grpc-timeout", f"{random.randrange(99)}S"))
        body = prefixed(*[random.randbytes(random.randrange(30))] * (3 if path == CHAT else 1))
        if path in JSON:
            head, body = head[:4], JSON[path]
        first, second = pieces(encoder.encode(head), random, 1)
        sent += (
            encode_frame(HEADERS, 0, stream, first),
            encode_frame(CONTINUATION, END_HEADERS, stream, second),
        )
        *parts, last = pieces(body, random, random.randrange(3))
        sent += [encode_frame(DATA, frames.PADDED, stream, b"\1" + part + b"\0") for part in parts]
        sent.append(encode_frame(DATA, END_STREAM, stream, last))
        control = [
            encode_frame(frames.PING, 0, 0, bytes(8)),
            encode_frame(frames.RST_STREAM, 0, stream, bytes(4)),
            encode_frame(frames.WINDOW_UPDATE, 0, stream, b"\0\0\0\7"),
            encode_frame(
                frames.SETTINGS, 0, 0, frames.SETTING.pack(4, random.choice([9999, 70_000]))
            ),
        ]
        sent.append(random.choice(control))
    return sent


def http1_parts(random: Random) -> list[bytes]:
    """Valid requests in a pipeline."""
    sent = []
    for path in random.choices(list(JSON), k=random.randint(1, 4)):
        sent.append(f"POST {path} HTTP/1.1\r\nHost: here\r\n".encode())
        if random.random() < 0.5:
            sent += b"Content-Length: %d\r\n" % len(JSON[path]), b"\r\n", JSON[path]
        else:
            sent += b"Transfer-Encoding: chunked\r\n", b"Expect: 100-continue\r\n", b"\r\n"
            chunks = [*filter(None, pieces(JSON[path], random, 2)), b""]
            sent += [b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks]
    return sent


CONVERSATIONS = {Http2: http2_frames, Http1: http1_parts}


@pytest.mark.slow
@pytest.mark.parametrize("protocol", CONVERSATIONS)
@settings(max_examples=60)
@given(seed=st.integers(), cuts=st.sampled_from([1, 3, 30, 1000]))
def test_any_split_gives_the_same_result(protocol: type, seed: int, cuts: int) -> None:
    random, whole, split = Random(seed), InMemorySession(protocol), InMemorySession(protocol)
    data = b"".join(CONVERSATIONS[protocol](random))
    parts = filter(None, pieces(data, random, cuts))
    assert b"".join(map(split.exchange, parts)) == whole.exchange(data)
    assert split.seen == whole.seen
    assert not whole.session.closed


def corrupted(parts: list[bytes], random: Random) -> bytes:
    for _ in range(random.randint(1, 3)):
        index = random.randrange(len(parts))
        part, place = parts[index], random.randint(0, len(parts[index]))
        byte = random.choice([random.randbytes(1), bytes([random.choice(b'\0\1\xff{}[]",:\\9e-')])])
        header = random.randrange(11), random.choice([0, 1, 4, 5, 8, 45]), random.randrange(8)
        parts[index] = random.choice(
            [
                *[part[:place] + byte + part[place + 1 :]] * 4,
                part[:place] + byte + part[place:],
                part[:place],
                part + random.choice(parts),
                part + encode_frame(*header, random.randbytes(random.choice([0, 4, 5, 6, 8]))),
                part
                + encode_frame(frames.SETTINGS, 0, 0, frames.SETTING.pack(4, random.randrange(9))),
            ]
        )
    return b"".join(parts)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", CONVERSATIONS)
@pytest.mark.parametrize(
    "seeds", [range(400), pytest.param(range(400, 15_000), marks=pytest.mark.long)], ids=str
)
def test_no_bytes_raise_or_leak(
    protocol: type, seeds: range, caplog: pytest.LogCaptureFixture
) -> None:
    for seed in seeds:
        random = Random(seed)
        wire = InMemorySession(
            protocol, streams=3, message_bytes=random.choice([20, 1000]), request_s=2
        )
        output = b""
        data = corrupted(CONVERSATIONS[protocol](random), random)
        for now, part in enumerate(pieces(data, random, 4)):
            output += wire.exchange(part)
            wire.session.set_blocked(random.random() < 0.2)
            wire.calls.expire(30 * now)
            wire.session.check_timeouts(now)
            if random.random() < 0.05:
                wire.session.shed(1, 0)
        wire.session.close()
        output += wire.exchange()
        assert not [each for each in caplog.records if each.levelno >= logging.ERROR], seed
        assert all(call.ended for call in wire.held.queue) and not wire.calls.deadlines, seed
        if protocol is Http2:
            assert [kind for kind, *_ in parsed(output)][-1] == frames.GOAWAY, seed
            assert wire.session._streams.held_bytes == 0, seed
