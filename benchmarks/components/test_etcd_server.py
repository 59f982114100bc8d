"""The server of etcd's protocol: what a call of gRPC costs, without the socket and the store."""

import functools
from collections.abc import Iterator

import hpack
import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.features.etcd.server.calls import CallContext
from raycons.features.etcd.server.contract import Peer, Routes
from raycons.features.etcd.server.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    SETTINGS,
    WINDOW_UPDATE,
    encode_frame,
)
from raycons.features.etcd.server.http2 import Http2
from raycons.features.etcd.server.limits import ServerLimits
from raycons.features.etcd.server.routing import route

CALLS, TOGETHER = 1024, 16
PATH = "/etcdserverpb.KV/Put"
MESSAGE, REPLY = (80).to_bytes(5) + b"m" * 80, b"r" * 30
FIELDS = [  # as etcdctl sends them
    (":method", "POST"),
    (":scheme", "http"),
    (":path", PATH),
    (":authority", "127.0.0.1:2379"),
    ("content-type", "application/grpc"),
    ("user-agent", "grpc-go/1.33.3"),
    ("te", "trailers"),
]


def requests(deadlines: bool) -> Iterator[bytes]:
    """The frames of each call, from a client that has obeyed the server's settings."""
    encoder = hpack.Encoder()
    encoder.header_table_size = 0
    for number in range(CALLS):
        timeout = [("grpc-timeout", f"{4_999_999 - number}u")] * deadlines
        block = encoder.encode([*FIELDS, *timeout, ("client-api-version", "3.4")])
        stream = 2 * number + 1
        yield encode_frame(HEADERS, END_HEADERS, stream, block) + encode_frame(
            DATA, END_STREAM, stream, MESSAGE
        )


@pytest.mark.parametrize("deadlines", [False, True], ids=["plain", "each with its own deadline"])
def test_1024_calls(benchmark: BenchmarkFixture, deadlines: bool) -> None:
    """A new connection with 16 calls in each read; the handler replies at once."""
    routes = Routes({PATH: lambda call, _: call.reply(REPLY)}, {}, {})
    opener = functools.partial(route, CallContext(routes, ServerLimits(), lambda action: action()))
    frames = list(requests(deadlines))
    reads = [
        encode_frame(SETTINGS, 0, 0) + encode_frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))
    ]
    reads += [b"".join(frames[first : first + TOGETHER]) for first in range(0, CALLS, TOGETHER)]

    def serve() -> list[bytes]:
        session, writes = Http2(opener, ServerLimits(), Peer(), lambda: None), []
        for data in reads:
            session.receive(data)
            writes.append(session.data_to_send())
        return writes

    assert b"".join(benchmark(serve)).count(REPLY) == CALLS
