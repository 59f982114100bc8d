"""Many watches of one key in etcd's protocol, with a client that costs next to nothing.

A server delivers a change to each watch in microseconds, so decoding its responses in Python would
limit the result. Every event has the key once, and the key is random: counting it counts events.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import cast

from raycons.errors import ClusterError
from raycons.lab.bench.suite.peers.contract import Change
from raycons.lab.bench.suite.peers.grpc_client import (
    ACKNOWLEDGED,
    DATA,
    END_HEADERS,
    END_STREAM,
    GO_AWAY,
    HEAD,
    HEAD_BYTES,
    HEADERS,
    OUR_WINDOW_BYTES,
    PING,
    PREFIX,
    PREFIX_BYTES,
    RESET,
    SETTINGS,
    connection_preface,
    frame,
    headers,
    window_update,
)
from raycons.lab.bench.suite.peers.processes import LOOPBACK

WATCHES, CONNECTIONS = 1000, 10
METHOD = b"/etcdserverpb.Watch/Watch"
STREAM = 1


class WatchStream(asyncio.Protocol):
    """One connection with one stream for all its watches, as etcd's own client has it."""

    def __init__(self, key: bytes, request: bytes, watches: int, news: Callable[[], None]) -> None:
        """`request` creates one watch; `news` is called when a public field may have changed."""
        self.events = 0
        self.uncreated = watches
        self.lost = False
        self._key = key
        self._requests = (PREFIX.pack(len(request)) + request) * watches
        self._news = news
        self._unframed = b""  # the beginning of a frame
        self._uncounted = b""  # the beginning of a confirmation, or perhaps of the key
        self._received = 0

    def close(self) -> None:
        self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Request all watches; they fit into one frame."""
        self._transport = cast(asyncio.Transport, transport)
        call = frame(HEADERS, END_HEADERS, STREAM, headers(METHOD))
        self._transport.write(connection_preface() + call + frame(DATA, 0, STREAM, self._requests))

    def connection_lost(self, error: Exception | None) -> None:
        self.lost = True
        self._news()

    def data_received(self, data: bytes) -> None:
        """Count what the complete frames contain, and keep the rest."""
        data = self._unframed + data
        start, end, payloads = 0, len(data), [self._uncounted]
        while end - start >= HEAD_BYTES:
            head, flags, _ = HEAD.unpack_from(data, start)
            after = start + HEAD_BYTES + (head >> 8)
            if after > end:
                break
            if head & 0xFF == DATA:
                payloads.append(data[start + HEAD_BYTES : after])
            else:
                self._on_control_frame(head & 0xFF, flags, data[start + HEAD_BYTES : after])
            start = after
        self._unframed = data[start:]
        responses = b"".join(payloads)
        self._widen_windows(len(responses) - len(self._uncounted))
        self._count(responses)
        self._news()

    def _on_control_frame(self, kind: int, flags: int, payload: bytes) -> None:
        if kind in (SETTINGS, PING) and not flags & ACKNOWLEDGED:
            self._transport.write(frame(kind, ACKNOWLEDGED, 0, payload if kind == PING else b""))
        elif kind in (RESET, GO_AWAY) or (kind == HEADERS and flags & END_STREAM):
            self.close()

    def _widen_windows(self, received: int) -> None:
        self._received += received
        if self._received > OUR_WINDOW_BYTES // 2:
            for stream in (0, STREAM):
                self._transport.write(window_update(stream, self._received))
            self._received = 0

    def _count(self, responses: bytes) -> None:
        while self.uncreated:
            after = PREFIX_BYTES + int.from_bytes(responses[1:PREFIX_BYTES], "big")
            if after > len(responses):
                self._uncounted = responses
                return
            responses = responses[after:]
            self.uncreated -= 1
        self.events += responses.count(self._key)
        self._uncounted = responses[1 - len(self._key) :]


class WatchLoad:
    """The streams of one load, and the changes that wait for their events."""

    def __init__(self, key: bytes, request: bytes, connections: int, each: int) -> None:
        """Each connection has `each` watches."""
        self.streams = [
            WatchStream(key, request, each, self._check_delivered) for _ in range(connections)
        ]
        self._each = each
        self._changes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    def delivered(self, more: int = 1) -> asyncio.Future[None]:
        """Expect more changes; the future ends when each connection has had events for all so far.

        It raises ClusterError if a stream ends, or has more events than there were changes.
        """
        self._changes += more
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((self._changes * self._each, done))
        self._check_delivered()
        return done

    def _check_delivered(self) -> None:
        events = [-1 if stream.uncreated else stream.events for stream in self.streams]
        problem = ""
        if any(stream.lost for stream in self.streams):
            problem = "the server ended a stream of watches"
        elif max(events) > self._changes * self._each:
            problem = "the server delivered more events than there were changes"
        while self._waiting and (problem or self._waiting[0][0] <= min(events)):
            _, done = self._waiting.popleft()
            if done.cancelled():
                continue
            if problem:
                done.set_exception(ClusterError(problem))
            else:
                done.set_result(None)


@contextlib.asynccontextmanager
async def open_watches(
    port: int, key: bytes, request: bytes, put: Callable[[bytes, bytes], Awaitable[object]]
) -> AsyncIterator[Change]:
    """Open all watches with this request; yields the function that changes their key."""
    watches = WatchLoad(key, request, CONNECTIONS, WATCHES // CONNECTIONS)
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as opened:
        for stream in watches.streams:
            await loop.create_connection(lambda it=stream: it, LOOPBACK, port)  # type: ignore[misc]
            opened.callback(stream.close)
        await watches.delivered(0)
        yield lambda value: asyncio.gather(watches.delivered(), put(key, value))
