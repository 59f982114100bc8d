"""The life of a call, as far as gRPC and JSON share it."""

import abc
import asyncio
import logging
from collections.abc import Callable, Mapping

from raycons.features.etcd.server.contract import (
    OK,
    Call,
    Code,
    RequestListener,
    Routes,
    Status,
    StatusError,
)
from raycons.features.etcd.server.exchange import HttpExchange
from raycons.features.etcd.server.headers import timeout_s
from raycons.features.etcd.server.limits import ServerLimits

log = logging.getLogger(__name__)

# Of all streams in one turn of the event loop; after them, each stream passes on one a turn. A
# single read can bring a hundred thousand.
TURN_MESSAGES = 1000


class CallContext:
    """What the calls of one server share. `soon` runs a function in the loop's next turn."""

    def __init__(
        self, routes: Routes, limits: ServerLimits, soon: Callable[[Callable[[], None]], object]
    ) -> None:
        self.routes = routes
        self.limits = limits
        self.soon = soon
        # A call's timeout as it came, until `expire` first sees it; then its deadline.
        self.deadlines: dict[BaseCall, bytes | float] = {}
        self._turn_messages = 0

    def count_message(self) -> bool:
        """Count a request of a stream, and return whether this turn has room for more."""
        if not self._turn_messages:
            self.soon(self._next_turn)
        self._turn_messages += 1
        return self._turn_messages < TURN_MESSAGES

    def expire(self, now: float) -> None:
        """End the calls whose deadline has passed: never early, and at most two rounds late."""
        for call, deadline in list(self.deadlines.items()):
            if call.ended:
                continue
            if not isinstance(deadline, bytes):
                if deadline <= now:
                    call.fail(Status(Code.DEADLINE_EXCEEDED, "context deadline exceeded"))
            elif (seconds := timeout_s(deadline)) is None:
                call.fail(Status(Code.INTERNAL, "malformed grpc-timeout"))
            else:
                self.deadlines[call] = now + seconds

    def _next_turn(self) -> None:
        self._turn_messages = 0


def too_large_status(size_bytes: int, limit_bytes: int) -> StatusError:
    """The refusal of a message, in the words of grpc-go."""
    text = f"grpc: received message larger than max ({size_bytes} vs. {limit_bytes})"
    return StatusError(Status(Code.RESOURCE_EXHAUSTED, text))


class BaseCall(abc.ABC):
    """A `Call` for its handler, and a `BodyReader` for its exchange.

    The handler of a single request runs when the client has ended its half of the exchange.
    """

    __slots__ = (
        "_buffer",
        "_calls",
        "_deferred",
        "_drained",
        "_exchange",
        "_finished",
        "_handler",
        "_incomplete_since",
        "_input_ended",
        "_listener",
        "_paused",
        "_request",
        "_responded",
        "ended",
        "metadata",
        "on_cancel",
        "peer",
        "serving",
    )

    def __init__(
        self,
        calls: CallContext,
        exchange: HttpExchange,
        metadata: Mapping[str, str],
        timeout: bytes,
    ) -> None:
        self.peer = exchange.peer
        self.metadata = metadata
        self.on_cancel: Callable[[], object] | None = None
        self.ended = self.serving = False
        self._calls = calls
        self._exchange = exchange
        self._handler: Callable[[Call, bytes], None] | None = None
        self._listener: RequestListener | None = None
        self._buffer = bytearray()
        self._request: bytes | None = None
        self._paused = self._deferred = False  # by the handler; until the next turn
        self._input_ended = self._finished = self._responded = False
        self._incomplete_since: float | None = None
        self._drained: asyncio.Event | None = None
        exchange.reader = self
        if timeout:
            calls.deadlines[self] = timeout

    @abc.abstractmethod
    def send(self, message: bytes) -> None:
        pass

    @abc.abstractmethod
    def _send_status(self, status: Status) -> None:
        """End the response."""

    @abc.abstractmethod
    def _next_message(self) -> bytes | None:
        """Remove the next request from the buffer, if it is complete. Raises `StatusError`."""

    def start(self, path: str) -> None:
        """Find the method; a stream of requests gets its listener now."""
        routes = self._calls.routes
        self._handler = routes.single.get(path)
        if self._handler is not None:
            return
        if path not in routes.streaming:
            service, _, method = path.removeprefix("/").partition("/")
            self.end(Status(Code.UNIMPLEMENTED, f"unknown method {method} for service {service}"))
            return
        self.serving = True
        try:
            listener = routes.streaming[path](self)
        except Exception as error:  # noqa: BLE001
            self._raised(error)
        else:
            self._listener = None if self.ended else listener

    def reply(self, message: bytes) -> None:
        self.send(message)
        self.end()

    def end(self, status: Status = OK) -> None:
        if not self.ended:
            self._release()
            self._send_status(status)

    @property
    def congested(self) -> bool:
        return not self.ended and self._exchange.congested

    async def drained(self) -> None:
        while self.congested:
            if self._drained is None:
                self._drained = asyncio.Event()
            await self._drained.wait()

    def pause(self) -> None:
        self._paused = True

    def resume(self) -> None:
        """See `Call`. The listener is called in a later turn, never from within this method."""
        if self._paused:
            self._paused = False
            self._defer()

    def feed(self, data: bytes, last: bool) -> None:
        self._buffer += data
        self._input_ended = last
        self._deliver()

    def on_writable(self) -> None:
        if self._drained is not None:
            self._drained.set()
            self._drained = None

    def abandon(self) -> None:
        if not self.ended:
            on_cancel = self.on_cancel
            self._release()
            _notify(on_cancel)

    def check_timeouts(self, now: float) -> None:
        limit_s = self._calls.limits.request_s
        if self._paused or self._input_ended or (self.serving and not self._buffer):
            self._incomplete_since = None
        elif self._incomplete_since is None:
            self._incomplete_since = now
        elif now - self._incomplete_since > limit_s:
            self.fail(Status(Code.CANCELLED, f"the request did not arrive within {limit_s:g} s"))

    def fail(self, status: Status) -> None:
        """End the call without its handler's consent, so that `on_cancel` is due."""
        if not self.ended:
            on_cancel = self.on_cancel
            self.end(status)
            _notify(on_cancel)

    def _defer(self) -> None:
        if not self._deferred:
            self._deferred = True
            self._calls.soon(self._continue)

    def _continue(self) -> None:
        self._deferred = False
        self._deliver()

    def _deliver(self) -> None:
        try:
            while not (self.ended or self._paused or self._deferred or self._finished):
                message = self._next_message()
                if message is not None:
                    self._accept(message)
                elif self._input_ended:
                    self._finish()
                else:
                    break
        except Exception as error:  # noqa: BLE001
            self._raised(error)
        if not self.ended:
            held_bytes = len(self._buffer) + len(self._request or b"")
            self._exchange.set_buffered(held_bytes, self._paused or self._deferred)

    def _accept(self, message: bytes) -> None:
        if self._listener is not None:
            self._incomplete_since = None
            if not self._calls.count_message():
                self._defer()
            self._listener.received(message)
        elif self._request is None:
            self._request = message
        else:
            raise StatusError(Status(Code.INTERNAL, "the method takes one request, not several"))

    def _finish(self) -> None:
        self._finished = True
        if self._buffer:
            raise StatusError(Status(Code.INTERNAL, "the request ends within a message"))
        if self._listener is not None:
            self._listener.finished()
        elif self._handler is not None and self._request is not None:
            request, self._request, self.serving = self._request, None, True
            self._handler(self, request)
        else:
            raise StatusError(Status(Code.INTERNAL, "the method takes one request, not none"))

    def _raised(self, error: Exception) -> None:
        if isinstance(error, StatusError):
            self.fail(error.status)
        else:
            log.error("A call of etcd's protocol has failed", exc_info=error)
            self.fail(Status(Code.INTERNAL, f"the server has failed with {type(error).__name__}"))

    def _release(self) -> None:
        self.ended = True
        self.on_cancel = self._listener = self._request = None
        if self._calls.deadlines:
            self._calls.deadlines.pop(self, None)
        if self._buffer:
            self._buffer.clear()
        if self._drained is not None:
            self._drained.set()


def _notify(on_cancel: Callable[[], object] | None) -> None:
    try:
        if on_cancel is not None:
            on_cancel()
    except Exception:
        log.exception("The cancellation of a call of etcd's protocol has failed")
