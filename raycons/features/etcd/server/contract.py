"""What the server and the services that it serves promise each other.

Rules of this interface
- Everything runs on one event loop, and nothing here blocks or waits, except `Call.drained`.
- Messages are encoded protobuf, also if the client speaks JSON.
- A call ends once: by `reply` or `end`, or because the client has left. After that, its methods do
  nothing.
- A handler or listener that raises `StatusError` ends its call with that status. Any other
  exception is logged, and ends the call as INTERNAL; other calls go on.
"""

import enum
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple, Protocol


class Code(enum.IntEnum):
    """The status codes of gRPC."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class Status(NamedTuple):
    """How a call ends."""

    code: Code
    text: str = ""


OK = Status(Code.OK)


class StatusError(Exception):
    """Ends a call with a status other than OK."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.text)
        self.status = status


class Peer:
    """The client at the other end of one connection."""

    __slots__ = ("certified_as", "notes")

    def __init__(self, certified_as: str | None = None) -> None:
        self.certified_as = certified_as  # the common name in its verified certificate
        self.notes: dict[type, Any] = {}  # what services keep as long as the connection


class Call(Protocol):
    """One call of a method, whether it came as gRPC or as JSON."""

    peer: Peer
    metadata: Mapping[str, str]  # by lower-case name; calls may share it, so do not change it
    # Called once if the call ends without `reply` or `end`: the client has cancelled it, its
    # deadline has passed, or the connection has ended.
    on_cancel: Callable[[], object] | None

    def reply(self, message: bytes) -> None:
        """Send the only response, and end the call as OK."""

    def send(self, message: bytes) -> None:
        """Send the next response of a stream. It is queued, however large: see `congested`."""

    def end(self, status: Status = OK) -> None:
        """End the call, after the responses that were sent."""

    @property
    def congested(self) -> bool:
        """Whether so many responses wait for the client that no more should be sent."""

    async def drained(self) -> None:
        """Wait until the call is not congested, or has ended."""

    def pause(self) -> None:
        """Pass no more requests of this call to its listener; the client is slowed down."""

    def resume(self) -> None:
        """Undo `pause`."""


class RequestListener(Protocol):
    """Receives the stream of requests of one call."""

    def received(self, message: bytes) -> None:
        """The next request."""

    def finished(self) -> None:
        """The client sends no more requests, but still reads responses."""


class HttpPage(NamedTuple):
    """The answer to a GET."""

    status: int
    content_type: str
    body: bytes


class Routes(NamedTuple):
    """What a server serves."""

    # By the gRPC path of a method of `schema.METHODS`:
    single: Mapping[str, Callable[[Call, bytes], None]]  # those with one request
    streaming: Mapping[str, Callable[[Call], RequestListener]]  # those with a stream of requests
    # By path, such as "/health"; the argument is the query, without its "?".
    pages: Mapping[str, Callable[[str], Awaitable[HttpPage]]]
