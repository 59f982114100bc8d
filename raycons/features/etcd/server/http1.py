"""The server's side of an HTTP/1.1 connection, with h11 for the protocol."""

import http
from collections import deque
from collections.abc import Callable

import h11

from raycons.features.etcd.server.contract import Peer
from raycons.features.etcd.server.exchange import (
    CONGESTED_BYTES,
    BodyReader,
    ExchangeOpener,
    ResponseHead,
)
from raycons.features.etcd.server.headers import request_head, response_head, timeout_field
from raycons.features.etcd.server.limits import ServerLimits

_UNPARSED_BYTES = 64 << 10  # above it, the socket is not read until the parser has caught up
_TURN_BYTES = 256 << 10
_TURN_EVENTS = 256
_PHRASES = {status.value: status.phrase for status in http.HTTPStatus}


class Http1:
    """An `HttpSession`, and the `HttpExchange` of its current request."""

    def __init__(
        self, opener: ExchangeOpener, limits: ServerLimits, peer: Peer, wake: Callable[[], object]
    ) -> None:
        self.greeted = self.closed = False
        self.peer = peer
        self.reader: BodyReader | None = None
        self._opener = opener
        self._limits = limits
        self._wake = wake
        self._parser = h11.Connection(h11.SERVER, limits.header_bytes)
        self._output: deque[bytes | memoryview] = deque()
        self._output_bytes = 0
        self._unparsed_bytes = 0  # at most so much has come since the parser last wanted more
        self._head_bytes = self._kept_bytes = 0
        self._head_only = self._paused = self._blocked = False
        self._in_head = False  # a part of the next request's head has come
        self._incomplete_since: float | None = None

    def receive(self, data: bytes) -> None:
        if data and not self.closed:
            self._parser.receive_data(data)
            self._unparsed_bytes += len(data)
            self._parse()

    def data_to_send(self) -> bytes:
        self._parse()
        parts, size = list[bytes | memoryview](), 0
        while self._output and (self.closed or (size < _TURN_BYTES and not self._blocked)):
            part = self._output.popleft()
            if len(part) > _TURN_BYTES:
                self._output.appendleft(memoryview(part)[_TURN_BYTES:])
                part = part[:_TURN_BYTES]
            parts.append(part)
            size += len(part)
        self._output_bytes -= size
        if size and (self._output or self._unparsed_bytes):
            self._wake()
        if self.reader is not None and not self.congested:
            self.reader.on_writable()
        if self._parser.our_state is h11.MUST_CLOSE and not self._output:
            self.closed = True
        return b"".join(parts)

    def set_blocked(self, blocked: bool) -> None:
        self._blocked = blocked
        self._wake()

    def close(self) -> None:
        self.closed = True
        self._abandon()
        self._wake()

    def check_timeouts(self, now: float) -> None:
        if self.reader is not None:
            self.reader.check_timeouts(now)
        elif self._in_head and self._incomplete_since is None:
            self._incomplete_since = now
        elif self._incomplete_since is not None:
            if now - self._incomplete_since > self._limits.request_s:
                self.close()

    def shed(self, size_bytes: int, spared_bytes: int) -> int:
        """See `HttpSession`. An exchange cannot end early without its connection."""
        return 0

    @property
    def held_bytes(self) -> int:
        head_bytes = self._limits.header_bytes if self._in_head else self._head_bytes
        return head_bytes + self._kept_bytes + self._unparsed_bytes + self._output_bytes

    @property
    def largest_reply_bytes(self) -> int:
        return self._output_bytes if self.reader is None else 0

    @property
    def busy(self) -> bool:
        return bool(self._output) or (self.reader is not None and self.reader.serving)

    @property
    def wants_input(self) -> bool:
        return self._unparsed_bytes <= _UNPARSED_BYTES

    def respond(self, response: ResponseHead, body: bytes, trailers: bytes = b"") -> None:
        length = "content-length", str(len(body))
        self.begin(response._replace(fields=(*response.fields, length)))
        self.write(body)
        self.finish()

    def begin(self, response: ResponseHead) -> None:
        status, fields = response.status, [(name.title(), text) for name, text in response.fields]
        if status != 200 and self._parser.their_state in (h11.SEND_BODY, h11.ERROR):
            fields.append(("Connection", "close"))  # the rest of the request will not be read
        self._send(
            h11.Response(status_code=status, headers=fields, reason=_PHRASES.get(status, ""))
        )

    def write(self, data: bytes) -> None:
        if data and not self._head_only:
            self._send(h11.Data(data=data))

    def finish(self, trailers: bytes = b"") -> None:
        self.reader = None
        self._head_bytes = self._kept_bytes = 0
        self._paused = False
        self._send(h11.EndOfMessage())

    @property
    def congested(self) -> bool:
        return self._output_bytes >= CONGESTED_BYTES

    def set_buffered(self, size_bytes: int, paused: bool) -> None:
        if self._paused and not paused:
            self._wake()
        self._kept_bytes, self._paused = size_bytes, paused

    def _parse(self) -> None:
        parser = self._parser
        for _ in range(_TURN_EVENTS):
            if self.closed or self._paused or parser.our_state is h11.MUST_CLOSE:
                return
            if parser.our_state is h11.DONE:
                if self._output:  # a client that does not read gets no further responses
                    return
                if parser.their_state is h11.DONE:
                    parser.start_next_cycle()
                    self._head_only = False
            try:
                event = parser.next_event()
            except h11.RemoteProtocolError as error:
                self._refuse(error.error_status_hint)
                return
            if event is h11.NEED_DATA:
                if parser.our_state is h11.DONE:  # the request has outlasted its response
                    self.close()
                self._unparsed_bytes = 0
                self._in_head = parser.their_state is h11.IDLE and bool(parser.trailing_data[0])
                return
            if isinstance(event, h11.Request):
                self._open(event)
            elif event is h11.PAUSED:  # the next request waits for the response to this one
                return
            elif self.reader is not None:
                last = isinstance(event, h11.EndOfMessage)
                self.reader.feed(event.data if isinstance(event, h11.Data) else b"", last)
        self._wake()

    def _open(self, request: h11.Request) -> None:
        self.greeted, self._in_head, self._incomplete_since = True, False, None
        self._head_only = request.method == b"HEAD"
        fields = list(request.headers)
        size = len(request.target) + sum(len(name) + len(value) + 32 for name, value in fields)
        if size > self._limits.header_bytes:  # h11 limits only a head that is incomplete
            self._refuse(431)
            return
        head = request_head(request.method, request.target, fields)
        self._head_bytes = head.held_bytes
        self._opener(self, head, timeout_field(fields))
        if self._parser.they_are_waiting_for_100_continue:
            self._send(h11.InformationalResponse(status_code=100, headers=[], reason="Continue"))

    def _refuse(self, status: int) -> None:
        self._abandon()
        if self._parser.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            head = response_head(status, ("content-type", "text/plain; charset=utf-8"))
            self.respond(head, f"{status} {_PHRASES[status]}\n".encode())
        self.close()

    def _abandon(self) -> None:
        reader, self.reader = self.reader, None
        self._head_bytes = self._kept_bytes = 0
        if reader is not None:
            reader.abandon()

    def _send(self, event: h11.Event) -> None:
        if data := self._parser.send(event):
            self._output.append(data)
            self._output_bytes += len(data)
        self._wake()
