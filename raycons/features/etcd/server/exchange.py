"""One request and its response, whatever the version of HTTP.

    socket - Connection - Session - Exchange - Reader - handler
             the shell    HTTP/2    a stream   a call of gRPC or JSON,
                          HTTP/1.1  a request  or a page

Sessions, exchanges and calls do no I/O and read no clock.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from raycons.features.etcd.server.contract import Peer

CONGESTED_BYTES = 128 << 10  # so much of a response may wait before its call is congested


class RequestHead(NamedTuple):
    """The method, path and header fields of a request. Requests may share it."""

    method: str
    path: str  # with its query
    fields: dict[str, str]  # the first value of each lower-case name, without grpc-timeout
    grpc: bool
    held_bytes: int  # about the memory of an open call with this head


class ResponseHead(NamedTuple):
    """The status and header fields of a response."""

    status: int
    fields: tuple[tuple[str, str], ...]
    block: bytes  # the same in HPACK


class BodyReader(Protocol):
    """Receives the body of a request, and answers through the exchange."""

    serving: bool  # the request has reached a handler

    def feed(self, data: bytes, last: bool) -> None:
        """The next part of the body."""

    def on_writable(self) -> None:
        """The exchange is no longer congested."""

    def abandon(self) -> None:
        """The exchange has ended before its response."""

    def check_timeouts(self, now: float) -> None:
        """End the exchange if its request takes too long to arrive."""


class HttpExchange(Protocol):
    """Sends a response: by `respond`, or by `begin`, `write` and `finish`.

    The reader is not called after `respond` or `finish`, and calls nothing after `abandon`.
    Trailers are a block of HPACK; only gRPC has them.
    """

    peer: Peer
    reader: BodyReader | None

    def respond(self, response: ResponseHead, body: bytes, trailers: bytes = b"") -> None:
        """Send a whole response."""

    def begin(self, response: ResponseHead) -> None:
        """Send the head of a response of unknown length."""

    def write(self, data: bytes) -> None:
        """Send the next part of the body."""

    def finish(self, trailers: bytes = b"") -> None:
        """End the response."""

    @property
    def congested(self) -> bool:
        """Whether much of the response waits for the client."""

    def set_buffered(self, size_bytes: int, paused: bool) -> None:
        """The reader now keeps so much of the request; while paused, it wants no more."""


# Gives an exchange its reader. The last argument is grpc-timeout as a string of HPACK, or empty.
ExchangeOpener = Callable[[HttpExchange, RequestHead, bytes], None]


class HttpSession(Protocol):
    """One connection's protocol. It calls `wake` when `data_to_send` has something to do."""

    greeted: bool  # the client has shown that it speaks the protocol
    closed: bool  # the connection ends after the next `data_to_send`

    def receive(self, data: bytes) -> None:
        """The next bytes from the client."""

    def data_to_send(self) -> bytes:
        """The next bytes for the client."""

    def set_blocked(self, blocked: bool) -> None:
        """Whether the socket has stopped taking bytes."""

    def close(self) -> None:
        """Abort all open requests, and end the connection. HTTP/2 first sends a GOAWAY frame."""

    def check_timeouts(self, now: float) -> None:
        """Enforce the limits on time; called about once a second."""

    def shed(self, size_bytes: int, spared_bytes: int) -> int:
        """Abandon the largest exchanges, to free so many bytes; return how many were freed.

        A finished reply of `spared_bytes` stays.
        """

    @property
    def held_bytes(self) -> int:
        """The memory that this client occupies."""

    @property
    def largest_reply_bytes(self) -> int:
        """The most that waits of one response that is complete, and so cannot grow."""

    @property
    def busy(self) -> bool:
        """Whether a handler has an open call, or a response waits."""

    @property
    def wants_input(self) -> bool:
        """Whether the socket should be read."""
