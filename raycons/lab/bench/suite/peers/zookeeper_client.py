"""A small client for ZooKeeper's protocol, with the few requests that a load needs.

The usual library, `kazoo`, handles requests one by one in a thread, and needs about 400
microseconds of processor time for each. It would limit the result.
"""

import asyncio
import struct
from collections import deque
from typing import cast

CREATE, GET_DATA, SET_DATA, SYNC, PING = 1, 4, 5, 9, 11
PING_ID = -2
SESSION_MS = 10_000
PING_S = 2.0
GREETING = struct.Struct(">iqiq")  # version, last transaction seen, timeout, session
REQUEST = struct.Struct(">ii")  # number, kind
ANSWER = struct.Struct(">iqi")  # number, transaction, error
OPEN_TO_ALL = struct.pack(">ii", 1, 31)  # one entry, all permissions
ANY_VERSION = struct.pack(">i", -1)
PERSISTENT = struct.pack(">i", 0)


class Session(asyncio.Protocol):
    """A session that sends the requests of one turn of the loop together."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._outgoing: list[bytes] = []
        self._waiting: deque[asyncio.Future[bytes]] = deque()
        self._number = 0
        self._lost = False
        self.opened: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def create(self, path: bytes, value: bytes) -> asyncio.Future[bytes]:
        everybody = OPEN_TO_ALL + _encode_buffer(b"world") + _encode_buffer(b"anyone")
        return self._request(
            CREATE, _encode_buffer(path) + _encode_buffer(value) + everybody + PERSISTENT
        )

    def set(self, path: bytes, value: bytes) -> asyncio.Future[bytes]:
        return self._request(SET_DATA, _encode_buffer(path) + _encode_buffer(value) + ANY_VERSION)

    def get(self, path: bytes) -> asyncio.Future[bytes]:
        """Read a node, after this server has received all commits of the leader."""
        self._request(SYNC, _encode_buffer(path)).cancel()  # its answer is empty, and comes first
        return self._request(GET_DATA, _encode_buffer(path) + b"\0")

    def close(self) -> None:
        self._transport.close()

    # --- callbacks of the loop --------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Ask for a session."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(
            _encode_buffer(GREETING.pack(0, 0, SESSION_MS, 0) + _encode_buffer(bytes(16)) + b"\0")
        )

    def connection_lost(self, error: Exception | None) -> None:
        """Fail all waiting requests."""
        self._lost = True
        for answer in (self.opened, *self._waiting):
            if not answer.done():
                answer.set_exception(ConnectionResetError("the connection was closed"))

    def data_received(self, data: bytes) -> None:
        """Handle all complete answers, and keep the rest."""
        buffer = self._buffer
        buffer += data
        start, end = 0, len(buffer)
        while end - start >= 4:
            after = start + 4 + int.from_bytes(buffer[start : start + 4], "big")
            if after > end:
                break
            self._on_message(bytes(buffer[start + 4 : after]))
            start = after
        del buffer[:start]

    def _on_message(self, message: bytes) -> None:
        if not self.opened.done():
            self.opened.set_result(message)
            self._ping()
            return
        number, _, error = ANSWER.unpack_from(message)
        if number == PING_ID:
            return
        answer = self._waiting.popleft()
        if answer.done():
            return
        if error:
            answer.set_exception(ConnectionRefusedError(f"ZooKeeper refused it, error {error}"))
        else:
            answer.set_result(message[ANSWER.size :])

    def _request(self, kind: int, request: bytes) -> asyncio.Future[bytes]:
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[bytes] = loop.create_future()
        if self._lost:
            answer.set_exception(ConnectionResetError("the connection is lost"))
            return answer
        if not self._outgoing:
            loop.call_soon(self._flush)
        self._number += 1
        self._outgoing.append(_encode_buffer(REQUEST.pack(self._number, kind) + request))
        self._waiting.append(answer)
        return answer

    def _flush(self) -> None:
        self._transport.write(b"".join(self._outgoing))
        self._outgoing.clear()

    def _ping(self) -> None:
        """Keep the session open while there are no requests."""
        if not self._lost:
            self._transport.write(_encode_buffer(REQUEST.pack(PING_ID, PING)))
            asyncio.get_running_loop().call_later(PING_S, self._ping)


def _encode_buffer(value: bytes) -> bytes:
    return len(value).to_bytes(4, "big") + value
