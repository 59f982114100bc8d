"""Sessions without sockets, and a client for them whose every frame the library h2 judges."""

import functools
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

import h2.connection
import h2.events
import hpack

from raycons.features.etcd.server import frames
from raycons.features.etcd.server.calls import CallContext
from raycons.features.etcd.server.contract import Peer
from raycons.features.etcd.server.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    SETTINGS,
    encode_frame,
)
from raycons.features.etcd.server.http2 import Http2
from raycons.features.etcd.server.limits import ServerLimits
from raycons.features.etcd.server.routing import route

from .fake_routes import ECHO, FakeHandlers

GREETING = encode_frame(SETTINGS, 0, 0)


def fields(path: str = ECHO, *more: tuple[str, str]) -> list[tuple[str, str]]:
    pseudo = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "here")]
    return [*pseudo, ("content-type", "application/grpc"), ("te", "trailers"), *more]


@functools.cache
def block(path: str = ECHO, *more: tuple[str, str]) -> bytes:
    """Valid at any time, because it does not use the dynamic table."""
    return hpack.Encoder().encode([(*field, True) for field in fields(path, *more)])


def prefixed(*messages: bytes) -> bytes:
    return b"".join(len(message).to_bytes(5) + message for message in messages)


def opening(stream: int, path: str = ECHO) -> bytes:
    return encode_frame(HEADERS, END_HEADERS, stream, block(path))


def request(stream: int, path: str = ECHO, message: bytes = b"") -> bytes:
    return opening(stream, path) + encode_frame(DATA, END_STREAM, stream, prefixed(message))


def parsed(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """The type, flags, stream and payload of each frame."""
    position = 0
    while position < len(data):
        word, flags, stream = frames.FRAME_HEADER.unpack_from(data, position)
        start, position = position + 9, position + 9 + (word >> 8)
        assert position <= len(data)
        yield word & 0xFF, flags, stream, data[start:position]


def goaway_of(data: bytes) -> tuple[int, str]:
    """The last stream and the reason of the one GOAWAY."""
    (payload,) = [payload for kind, _, _, payload in parsed(data) if kind == frames.GOAWAY]
    return int.from_bytes(payload[:4]), frames.ErrorCode(int.from_bytes(payload[4:8])).name


class InMemorySession(FakeHandlers):
    """The fake handlers behind a session. As in the shell, `take` is called only after `wake`."""

    def __init__(self, protocol: Any = Http2, **limits: Any) -> None:
        super().__init__()
        self.later: list[Callable[[], None]] = []
        self.woken = False
        self.calls = CallContext(self.routes, ServerLimits(**limits), self.later.append)
        opener = functools.partial(route, self.calls)
        self.session = protocol(opener, self.calls.limits, Peer(), self.wake)

    def wake(self) -> None:
        self.woken = True

    def exchange(self, data: bytes = b"") -> bytes:
        """Pass bytes to the session, and return all that it then sends."""
        self.session.receive(data)
        output = []
        for _ in range(100_000):
            while self.later:
                self.later.pop(0)()
            if not self.woken:
                return b"".join(output)
            self.woken = False
            output.append(self.session.data_to_send())
        raise AssertionError("the session wakes itself without end")


class Client(InMemorySession):
    """Calls through h2, which raises if the server breaks a rule."""

    def __init__(self, **limits: Any) -> None:
        super().__init__(**limits)
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.bodies: defaultdict[int, bytes] = defaultdict(bytes)
        self.headers: defaultdict[int, dict[bytes, bytes]] = defaultdict(dict)
        self.ended: set[int] = set()
        self.resets: dict[int, str] = {}
        self.events: list[h2.events.Event] = []
        self.stalled: set[int] = set()  # streams whose window the client does not refill
        self.exchange_until_idle()

    def open(self, path: str = ECHO, *more: tuple[str, str], **options: Any) -> int:
        stream = self.h2.get_next_available_stream_id()
        self.h2.send_headers(stream, fields(path, *more), **options)
        return stream

    def send(self, stream: int, data: bytes, *, end: bool = False) -> int:
        """Send as much as the server allows, and return the number of bytes that are left."""
        while data and stream not in self.resets:
            size = min(self.h2.local_flow_control_window(stream), frames.FRAME_BYTES)
            if not size:
                break
            self.h2.send_data(stream, data[:size], end_stream=end and len(data) <= size)
            data = data[size:]
            self.exchange_until_idle()
        return len(data)

    def call(self, path: str, message: bytes = b"", *more: tuple[str, str]) -> int:
        stream = self.open(path, *more)
        assert not self.send(stream, prefixed(message), end=True)
        return stream

    def status(self, stream: int) -> tuple[int, bytes]:
        assert stream in self.ended
        headers = self.headers[stream]
        return int(headers[b"grpc-status"]), headers.get(b"grpc-message", b"")

    def exchange_until_idle(self) -> None:
        """Exchange bytes until both sides are silent."""
        while data := self.exchange(self.h2.data_to_send().removeprefix(frames.PREFACE)):
            events = self.h2.receive_data(data)
            self.events += events
            for event in events:
                if isinstance(event, h2.events.DataReceived):
                    self._received(event.stream_id, event.data)
                elif isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                    self.headers[event.stream_id].update(event.headers)
                elif isinstance(event, h2.events.StreamEnded):
                    self.ended.add(event.stream_id)
                elif isinstance(event, h2.events.StreamReset):
                    self.resets[event.stream_id] = frames.ErrorCode(event.error_code).name

    def _received(self, stream: int, data: bytes) -> None:
        self.bodies[stream] += data
        if data:
            self.h2.increment_flow_control_window(len(data))
            if stream not in self.stalled and not self.h2.streams[stream].closed:
                self.h2.increment_flow_control_window(len(data), stream)
