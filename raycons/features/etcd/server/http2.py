"""The server's side of an HTTP/2 connection (RFC 9113), from bytes to exchanges.

Rules of this file
- A client that breaks a rule of framing loses the connection, also where the standard would allow
  to end only a stream (section 5.4.1).
- Clients repeat a call that was refused, or that lies above the last stream of GOAWAY. So only a
  stream that was never opened is refused, and GOAWAY names the highest stream that was seen.
- The connection's window is refilled on receipt, so a paused call holds up no other. Memory is
  bounded by the windows of streams, and by `shed`.
- Priorities are read and ignored (section 5.3.2).
"""

from collections.abc import Callable

from raycons.features.etcd.server.contract import Peer
from raycons.features.etcd.server.exchange import ExchangeOpener
from raycons.features.etcd.server.frames import (
    ACK,
    CONTINUATION,
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    FRAME_HEADER,
    GOAWAY,
    HEADERS,
    MAX_31_BITS,
    PADDED,
    PING,
    PRIORITIZED,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTING,
    SETTINGS,
    WINDOW_UPDATE,
    ErrorCode,
    ProtocolViolation,
    Setting,
    encode_frame,
    initial_window,
    without_padding,
)
from raycons.features.etcd.server.headers import HpackDecoder
from raycons.features.etcd.server.limits import ServerLimits
from raycons.features.etcd.server.streams import STREAM_WINDOW, TURN_BYTES, Stream, Streams

CONNECTION_WINDOW = 16 << 20
# Frames that bring no request, with no sweep, no new call and no DATA sent in between. Clients of
# gRPC may send a PING and a WINDOW_UPDATE for every response, and two frames to cancel each call.
IDLE_FRAMES = 10_000
UNREAD_BYTES = 1 << 20  # of frames without flow control, while the socket is blocked
_CONTINUATIONS = 64
_PAYLOAD_BYTES = {PRIORITY: 5, RST_STREAM: 4, PING: 8, WINDOW_UPDATE: 4}

_unpack = FRAME_HEADER.unpack_from


class Http2:
    """An `HttpSession` that starts after the client's 24 bytes of preface."""

    wants_input = True  # flow control slows the client down

    def __init__(
        self, opener: ExchangeOpener, limits: ServerLimits, peer: Peer, wake: Callable[[], object]
    ) -> None:
        self.greeted = self.closed = False
        self._opener = opener
        self._limits = limits
        self._streams = Streams(peer, wake)
        self._decoder = HpackDecoder(limits.header_bytes)
        self._rest = b""  # the start of a frame
        self._expected: int | None = SETTINGS  # the only type that the next frame may have
        self._fragments: list[bytes] = []  # of a header block that continues
        self._continued = (0, 0)  # the stream and the flags of that block
        self._last_stream_id = 0
        self._unacknowledged = 0
        self._blocked = False
        self._unread_bytes = 0
        self._idle_frames = 0
        self._cancellations = 0
        self._incomplete_since: float | None = None
        settings = {
            Setting.HEADER_TABLE_SIZE: 0,
            Setting.MAX_CONCURRENT_STREAMS: limits.streams,
            Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
            Setting.MAX_HEADER_LIST_SIZE: limits.header_bytes,
        }
        payload = b"".join(SETTING.pack(*setting) for setting in settings.items())
        self._streams.emit(encode_frame(SETTINGS, 0, 0, payload))
        self._grant(CONNECTION_WINDOW - DEFAULT_WINDOW)

    def receive(self, data: bytes) -> None:
        if self.closed:
            return
        if self._rest:
            data = self._rest + data
        position, length = 0, len(data)
        try:
            while position + 9 <= length:
                word, flags, stream_id = _unpack(data, position)
                kind, size = word & 0xFF, word >> 8
                if size > FRAME_BYTES:
                    raise ProtocolViolation(f"a frame has {size} bytes", ErrorCode.FRAME_SIZE_ERROR)
                end = position + 9 + size
                if end > length:
                    break
                payload, position = data[position + 9 : end], end
                if self._expected is not None:
                    self._expected_frame(kind, flags, stream_id & MAX_31_BITS, payload)
                elif kind == DATA:
                    self._data(flags, stream_id & MAX_31_BITS, payload)
                elif kind == HEADERS:
                    self._headers(flags, stream_id & MAX_31_BITS, payload)
                else:
                    self._control(kind, flags, stream_id & MAX_31_BITS, payload)
        except ProtocolViolation as violation:
            self._go_away(violation.error, str(violation))
            return
        self._rest = data[position:]
        if position and self._expected is None:
            self._incomplete_since = None

    def data_to_send(self) -> bytes:
        streams = self._streams
        streams.send_waiting()
        if self._blocked:
            self._unread_bytes += sum(map(len, streams.frames))
            if self._unread_bytes > UNREAD_BYTES:
                self._go_away(ErrorCode.ENHANCE_YOUR_CALM, "the client does not read")
        elif streams.room < TURN_BYTES:
            streams.room, self._idle_frames = TURN_BYTES, 0
            if streams.waiting and streams.window > 0:
                streams.wake()
        data = b"".join(streams.frames)
        streams.frames.clear()
        return data

    def set_blocked(self, blocked: bool) -> None:
        self._blocked, self._unread_bytes = blocked, 0
        self._streams.room = 0 if blocked else TURN_BYTES
        self._streams.wake()

    def close(self) -> None:
        self._streams.send_waiting()
        self._go_away(ErrorCode.NO_ERROR, "")

    def check_timeouts(self, now: float) -> None:
        self._idle_frames = 0
        self._cancellations = max(0, self._cancellations - self._limits.streams)
        for stream in list(self._streams.open.values()):
            if stream.reader is not None:
                stream.reader.check_timeouts(now)
        if self._rest or self._fragments:
            if self._incomplete_since is None:
                self._incomplete_since = now
            elif now - self._incomplete_since > self._limits.request_s:
                self._go_away(ErrorCode.ENHANCE_YOUR_CALM, "a frame takes too long to arrive")

    def shed(self, size_bytes: int, spared_bytes: int) -> int:
        before = self._streams.held_bytes
        for stream in sorted(self._streams.open.values(), key=lambda each: -each.held_bytes):
            if before - self._streams.held_bytes >= size_bytes:
                break
            if stream.is_complete and stream.held_bytes == spared_bytes:
                spared_bytes = 0
            else:
                stream.abandon(ErrorCode.ENHANCE_YOUR_CALM)
        return before - self._streams.held_bytes

    @property
    def held_bytes(self) -> int:
        held = self._streams.held_bytes + self._decoder.held_bytes + len(self._rest)
        return held + self._limits.header_bytes if self._fragments else held

    @property
    def largest_reply_bytes(self) -> int:
        streams = self._streams.open.values()
        return max((stream.held_bytes for stream in streams if stream.is_complete), default=0)

    @property
    def busy(self) -> bool:
        return any(
            each.reader is None or each.reader.serving for each in self._streams.open.values()
        )

    def _data(self, flags: int, stream_id: int, payload: bytes) -> None:
        size = len(payload)
        self._unacknowledged += size
        if self._unacknowledged >= CONNECTION_WINDOW // 4:
            self._grant(self._unacknowledged)
            self._unacknowledged = 0
        if flags & PADDED:
            payload = without_padding(payload)
        stream = self._streams.open.get(stream_id)
        if stream is None:  # it may have been on its way when the stream ended
            self._require_used(stream_id)
            self._count_idle(1)
            return
        if not stream.receiving:
            raise ProtocolViolation("DATA follows the end of its stream", ErrorCode.STREAM_CLOSED)
        stream.unacknowledged += size
        if stream.unacknowledged > STREAM_WINDOW:
            raise ProtocolViolation(
                "DATA exceeds the window of its stream", ErrorCode.FLOW_CONTROL_ERROR
            )
        if flags & END_STREAM:
            stream.receiving = False
        elif not payload:
            self._count_idle(1)
        if stream.reader is not None:
            stream.reader.feed(payload, not stream.receiving)

    def _headers(self, flags: int, stream_id: int, block: bytes) -> None:
        if flags & PADDED:
            block = without_padding(block)
        if flags & PRIORITIZED:
            if len(block) < 5:
                raise ProtocolViolation(
                    "HEADERS ends within its priority", ErrorCode.FRAME_SIZE_ERROR
                )
            block = block[5:]
        if not stream_id & 1:
            raise ProtocolViolation("the streams of a client have odd numbers")
        if not flags & END_HEADERS:
            self._expected, self._fragments = CONTINUATION, [block]
            self._continued = stream_id, flags & END_STREAM | END_HEADERS
            return
        head, timeout = self._decoder.decode(block)  # in every case: it may change the table
        streams = self._streams
        if stream_id <= self._last_stream_id:
            self._trailers(flags, stream_id)
            return
        self._last_stream_id = stream_id
        if head is None or len(streams.open) >= self._limits.streams:
            streams.reset(
                stream_id, ErrorCode.PROTOCOL_ERROR if head is None else ErrorCode.REFUSED_STREAM
            )
            self._count_idle(1)
            return
        stream = Stream(streams, stream_id, head.held_bytes)
        self._idle_frames = 0
        if flags & END_STREAM:
            stream.receiving = False
        self._opener(stream, head, timeout)
        if not stream.receiving and stream.reader is not None:
            stream.reader.feed(b"", True)

    def _trailers(self, flags: int, stream_id: int) -> None:
        if stream_id in self._streams.open and not flags & END_STREAM:
            raise ProtocolViolation("trailers must end their stream")
        self._data(END_STREAM, stream_id, b"")

    def _expected_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if not self.greeted:
            if kind != SETTINGS or flags & ACK:
                raise ProtocolViolation("the preface must end with SETTINGS")
            self.greeted, self._expected = True, None
            self._control(kind, flags, stream_id, payload)
            return
        if kind != CONTINUATION or stream_id != self._continued[0]:
            raise ProtocolViolation("a header block is interrupted")
        self._fragments.append(payload)
        size = sum(map(len, self._fragments))
        if size > self._limits.header_bytes or len(self._fragments) > _CONTINUATIONS:
            raise ProtocolViolation("the headers are too large", ErrorCode.ENHANCE_YOUR_CALM)
        if flags & END_HEADERS:
            block, self._fragments, self._expected = b"".join(self._fragments), [], None
            self._headers(self._continued[1], stream_id, block)

    def _control(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        size = len(payload)
        if size != _PAYLOAD_BYTES.get(kind, size) or (kind == GOAWAY and size < 8):
            raise ProtocolViolation(
                f"a frame of type {kind} has {size} bytes", ErrorCode.FRAME_SIZE_ERROR
            )
        misplaced = (SETTINGS, PING, GOAWAY) if stream_id else (PRIORITY, RST_STREAM)
        if kind in misplaced or kind in (PUSH_PROMISE, CONTINUATION):
            raise ProtocolViolation(f"a frame of type {kind} on stream {stream_id}")
        self._count_idle(1)
        if kind == WINDOW_UPDATE:
            self._window_update(stream_id, int.from_bytes(payload) & MAX_31_BITS)
        elif kind == PING and not flags & ACK:
            self._streams.emit(encode_frame(PING, ACK, 0, payload))
        elif kind == RST_STREAM:
            self._cancel(stream_id)
        elif kind == SETTINGS and not flags & ACK:
            self._settings(payload)
        elif kind == SETTINGS and payload:
            raise ProtocolViolation(
                "the acknowledgement of SETTINGS has content", ErrorCode.FRAME_SIZE_ERROR
            )
        # After its GOAWAY, a client still waits for its open calls, and closes the connection.

    def _window_update(self, stream_id: int, increment: int) -> None:
        streams = self._streams
        if not increment:
            raise ProtocolViolation("WINDOW_UPDATE adds nothing")
        if not stream_id:
            streams.window += increment
            _check_window(streams.window)
        elif (stream := streams.open.get(stream_id)) is not None:
            stream.credit += increment
            _check_window(streams.initial_window + stream.credit)
            stream.schedule()
        else:
            self._require_used(stream_id)
        if streams.waiting:
            streams.wake()

    def _settings(self, payload: bytes) -> None:
        streams = self._streams
        self._count_idle(IDLE_FRAMES // 200 + len(payload) // SETTING.size)
        streams.initial_window = initial_window(payload, streams.initial_window)
        for stream in streams.open.values():
            _check_window(streams.initial_window + stream.credit)
            stream.schedule()
        streams.emit(encode_frame(SETTINGS, ACK, 0))

    def _cancel(self, stream_id: int) -> None:
        stream = self._streams.open.get(stream_id)
        if stream is None:
            self._require_used(stream_id)
            return
        stream.abandon()
        # A handler's work goes on after its call is cancelled, so the limit on open streams does
        # not bound it (CVE-2023-44487). A client may cancel all that it has, but not all the time.
        if not stream.responded:
            self._cancellations += 1
            if self._cancellations > 2 * self._limits.streams:
                raise ProtocolViolation(
                    "too many calls were cancelled", ErrorCode.ENHANCE_YOUR_CALM
                )

    def _require_used(self, stream_id: int) -> None:
        if stream_id > self._last_stream_id or not stream_id & 1:
            raise ProtocolViolation(f"stream {stream_id} was never opened")

    def _count_idle(self, frames: int) -> None:
        self._idle_frames += frames
        if self._idle_frames > IDLE_FRAMES:
            raise ProtocolViolation(
                "too many frames without a request", ErrorCode.ENHANCE_YOUR_CALM
            )

    def _grant(self, size_bytes: int) -> None:
        self._streams.emit(encode_frame(WINDOW_UPDATE, 0, 0, size_bytes.to_bytes(4)))

    def _go_away(self, error: ErrorCode, text: str) -> None:
        if self.closed:
            return
        self.closed, self._rest, self._fragments = True, b"", []
        for stream in list(self._streams.open.values()):
            stream.abandon()
        payload = self._last_stream_id.to_bytes(4) + error.to_bytes(4) + text.encode()
        self._streams.emit(encode_frame(GOAWAY, 0, 0, payload))


def _check_window(window: int) -> None:
    if window > MAX_31_BITS:
        raise ProtocolViolation("a window has grown too large", ErrorCode.FLOW_CONTROL_ERROR)
