"""A small gRPC client for etcd: unary calls over one HTTP/2 connection (RFC 9113).

A call takes 10 microseconds of processor time, and 150 with `grpcio`, which would limit the result:
on two cores for clients and servers, 64 clients get 5,800 writes/s from etcd, and 3,800 with
`grpcio`.

All calls have the same headers, without compression. Only the data of an answer is read.
"""

import asyncio
import struct
from typing import cast

from raycons.lab.bench.suite.peers.processes import LOOPBACK

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RESET, SETTINGS, PING, GO_AWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACKNOWLEDGED = 1  # the same bit, in different types of frames
END_HEADERS = 4
FRAME_BYTES = 16384  # the largest frame, unless the server allows more
WINDOW_BYTES = 65535  # how much a connection, and each stream, may send at first
OUR_WINDOW_BYTES = 1 << 30  # how much the server may send at first
SETTING = struct.Struct(">HI")  # its number and value
INITIAL_WINDOW = 4  # the number of the setting for the window of new streams
HEAD = struct.Struct(">IBI")  # of a frame: its size with its type, its flags, and its stream
HEAD_BYTES = HEAD.size
PREFIX_BYTES = 5  # before each message: whether it is compressed, and its size
PREFIX = struct.Struct(">xI")


class GrpcConnection(asyncio.Protocol):
    """A connection for calls of one method, which sends those of one turn of the loop together."""

    def __init__(self, path: str) -> None:
        self._headers = headers(path.encode())
        self._loop = asyncio.get_running_loop()
        self._unframed = b""
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._answers: dict[int, bytes] = {}
        self._outgoing: list[bytes] = []  # frames
        self._unsent: dict[int, tuple[bytes, int]] = {}  # by stream; with its window
        self._stream = 1
        self._may_send = self._stream_window = WINDOW_BYTES
        self._received = 0
        self._lost = False

    def call(self, message: bytes) -> asyncio.Future[bytes]:
        """Send an encoded message; the future returns the answer.

        It raises ConnectionError if the server refuses the call or ends the connection.
        """
        answer: asyncio.Future[bytes] = self._loop.create_future()
        if self._lost:
            answer.set_exception(ConnectionResetError("the connection is lost"))
            return answer
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        stream, data = self._stream, PREFIX.pack(len(message)) + message
        self._stream += 2
        self._waiting[stream] = answer
        self._outgoing.append(frame(HEADERS, END_HEADERS, stream, self._headers))
        if self._unsent or len(data) > min(self._may_send, self._stream_window, FRAME_BYTES):
            self._unsent[stream] = data, self._stream_window
        else:
            self._outgoing.append(frame(DATA, END_STREAM, stream, data))
            self._may_send -= len(data)
        return answer

    def close(self) -> None:
        self._transport.close()

    # --- callbacks of the loop --------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the preface and the settings, which let the server send large answers."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(connection_preface())

    def connection_lost(self, error: Exception | None) -> None:
        """Fail all waiting requests."""
        self._lost = True
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(ConnectionResetError("the connection was closed"))

    def data_received(self, data: bytes) -> None:
        """Handle all complete frames, and keep the rest."""
        data = self._unframed + data
        start, end = 0, len(data)
        while end - start >= HEAD_BYTES:
            head, flags, stream = HEAD.unpack_from(data, start)
            after = start + HEAD_BYTES + (head >> 8)
            if after > end:
                break
            if head & 0xFF != HEADERS or flags & END_STREAM:
                self._on_frame(head & 0xFF, flags, stream, data[start + HEAD_BYTES : after])
            start = after
        self._unframed = data[start:]
        if self._received > OUR_WINDOW_BYTES // 2:
            self._transport.write(window_update(0, self._received))
            self._received = 0

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == DATA:
            self._received += len(payload)
            self._answers[stream] = self._answers.get(stream, b"") + payload
        elif kind in (HEADERS, RESET):
            answer, waiting = self._answers.pop(stream, b""), self._waiting.pop(stream, None)
            self._unsent.pop(stream, None)
            if waiting is None or waiting.done():
                return
            if answer:
                waiting.set_result(answer[PREFIX_BYTES:])
            else:  # the reason is in the headers, which are compressed
                waiting.set_exception(ConnectionRefusedError("the server refused a call"))
        elif kind == WINDOW_UPDATE:
            more = int.from_bytes(payload, "big")
            if stream == 0:
                self._may_send += more
            elif stream in self._unsent:
                self._widen_window(stream, more)
            self._flush()
        elif kind == SETTINGS and not flags & ACKNOWLEDGED:
            for setting, value in SETTING.iter_unpack(payload):
                if setting == INITIAL_WINDOW:  # it also applies to open streams
                    for each in self._unsent:
                        self._widen_window(each, value - self._stream_window)
                    self._stream_window = value
            self._transport.write(frame(SETTINGS, ACKNOWLEDGED, 0, b""))
            self._flush()
        elif kind == PING and not flags & ACKNOWLEDGED:
            self._transport.write(frame(PING, ACKNOWLEDGED, 0, payload))
        elif kind == GO_AWAY:
            self._transport.close()

    def _widen_window(self, stream: int, more: int) -> None:
        rest, window = self._unsent[stream]
        self._unsent[stream] = rest, window + more

    def _flush(self) -> None:
        """Send the new calls, and as much of the others as the server allows."""
        frames, self._outgoing = self._outgoing, []
        for stream, (rest, window) in list(self._unsent.items()):
            size = max(0, min(len(rest), window, self._may_send))
            for first in range(0, size, FRAME_BYTES):
                part = rest[first : min(first + FRAME_BYTES, size)]
                last = END_STREAM if first + len(part) == len(rest) else 0
                frames.append(frame(DATA, last, stream, part))
            if size == len(rest):
                del self._unsent[stream]
            else:
                self._unsent[stream] = rest[size:], window - size
            self._may_send -= size
        if frames:
            self._transport.write(b"".join(frames))


async def dial(port: int, path: str, host: str = LOOPBACK) -> GrpcConnection:
    """Connect, for calls of the method at `path`."""
    loop = asyncio.get_running_loop()
    _, calls = await loop.create_connection(lambda: GrpcConnection(path), host, port)
    return calls


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Encode a frame."""
    return HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


def window_update(stream: int, size: int) -> bytes:
    """The frame that lets the server send more on a stream; 0 is the connection."""
    return frame(WINDOW_UPDATE, 0, stream, size.to_bytes(4, "big"))


def connection_preface() -> bytes:
    """The first bytes of a connection."""
    ours = SETTING.pack(INITIAL_WINDOW, OUR_WINDOW_BYTES)
    return PREFACE + frame(SETTINGS, 0, 0, ours) + window_update(0, OUR_WINDOW_BYTES)


def headers(path: bytes) -> bytes:
    """Encode a call's headers with HPACK's static table (RFC 7541, appendix A)."""

    def text(value: bytes) -> bytes:
        return bytes((len(value),)) + value  # shorter than 127 bytes

    return (
        b"\x83\x86"  # :method POST, :scheme http
        + (b"\x04" + text(path))
        + (b"\x01" + text(LOOPBACK.encode()))  # :authority
        + (b"\x0f\x10" + text(b"application/grpc"))  # content-type
        + (b"\x00" + text(b"te") + text(b"trailers"))
    )
