"""The sending half of HTTP/2: streams, and the flow control that they share."""

from collections import OrderedDict
from collections.abc import Callable

from raycons.features.etcd.server.contract import Peer
from raycons.features.etcd.server.exchange import CONGESTED_BYTES, BodyReader, ResponseHead
from raycons.features.etcd.server.frames import (
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    FRAME_HEADER,
    HEADERS,
    RST_STREAM,
    WINDOW_UPDATE,
    ErrorCode,
    encode_frame,
)

STREAM_WINDOW = 1 << 20  # what a client may send to a paused call
TURN_BYTES = 256 << 10  # of DATA for one connection in one turn of the event loop

_pack = FRAME_HEADER.pack


class Streams:
    """The open streams of one connection, and the frames for its next write.

    Data that does not fit the windows or this turn waits in its stream. Waiting streams send one
    frame each in turn, and a stream whose own window is closed does not wait in that line.
    """

    def __init__(self, peer: Peer, wake: Callable[[], object]) -> None:
        self.peer = peer
        self.wake = wake
        self.open: dict[int, Stream] = {}
        self.waiting: OrderedDict[Stream, None] = OrderedDict()
        self.frames: list[bytes] = []
        self.window = DEFAULT_WINDOW  # of the connection
        self.initial_window = DEFAULT_WINDOW  # of each stream
        self.room = TURN_BYTES  # what is left of this turn; 0 while the socket is blocked
        self.held_bytes = 0

    def emit(self, frames: bytes) -> None:
        """Add frames to the next write."""
        if not self.frames:
            self.wake()
        self.frames.append(frames)

    def reset(self, stream_id: int, error: ErrorCode) -> None:
        """Send RST_STREAM."""
        self.emit(encode_frame(RST_STREAM, 0, stream_id, error.to_bytes(4)))

    def send_waiting(self) -> None:
        """Send as much waiting data as the windows and this turn allow."""
        while self.waiting and self.window > 0 and self.room > 0:
            self.waiting.popitem(last=False)[0].send_frame()


class Stream:
    """An exchange in HTTP/2."""

    __slots__ = (
        "_id",
        "_kept_bytes",
        "_paused",
        "_queue",
        "_streams",
        "_trailers",
        "credit",
        "held_bytes",
        "peer",
        "reader",
        "receiving",
        "responded",
        "unacknowledged",
    )

    def __init__(self, streams: Streams, stream_id: int, held_bytes: int) -> None:
        self.peer = streams.peer
        self.reader: BodyReader | None = None
        self.receiving = True  # the client has not ended its half
        self.responded = False
        self.credit = 0  # the window, less the initial one, which the client may change
        self.unacknowledged = 0  # received since the last WINDOW_UPDATE
        self.held_bytes = held_bytes
        self._streams = streams
        self._id = stream_id
        self._queue: bytearray | None = None
        self._trailers: bytes | None = None  # set when the response is complete
        self._kept_bytes = 0
        self._paused = False
        streams.open[stream_id] = self
        streams.held_bytes += held_bytes

    def respond(self, response: ResponseHead, body: bytes, trailers: bytes = b"") -> None:
        streams, size, stream_id, block = self._streams, len(body), self._id, response.block
        if not body and not trailers:
            streams.emit(encode_frame(HEADERS, END_HEADERS | END_STREAM, stream_id, block))
            self._complete()
        elif trailers and self._consume_window(size):
            frames = streams.frames
            if not frames:
                streams.wake()
            frames += (
                _pack(len(block) << 8 | HEADERS, END_HEADERS, stream_id),
                block,
                _pack(size << 8 | DATA, 0, stream_id),
                body,
                _pack(len(trailers) << 8 | HEADERS, END_HEADERS | END_STREAM, stream_id),
                trailers,
            )
            self._complete()
        else:
            self.begin(response)
            self.write(body)
            self.finish(trailers)

    def begin(self, response: ResponseHead) -> None:
        self.responded = True
        self._streams.emit(encode_frame(HEADERS, END_HEADERS, self._id, response.block))

    def write(self, data: bytes) -> None:
        if self._queue:
            self._queue += data
        elif self._consume_window(len(data)):
            self._streams.emit(_pack(len(data) << 8 | DATA, 0, self._id) + data)
            return
        else:
            self._queue = bytearray(data)
            self.schedule()
        self._count(len(data))
        self._streams.wake()

    def finish(self, trailers: bytes = b"") -> None:
        self.reader = None
        if self._queue:
            self._trailers = trailers
            self.set_buffered(0, True)
            return
        if trailers:
            self._streams.emit(encode_frame(HEADERS, END_HEADERS | END_STREAM, self._id, trailers))
        else:
            self._streams.emit(encode_frame(DATA, END_STREAM, self._id))
        self._complete()

    @property
    def congested(self) -> bool:
        return self._queue is not None and len(self._queue) >= CONGESTED_BYTES

    def set_buffered(self, size_bytes: int, paused: bool) -> None:
        self._count(size_bytes - self._kept_bytes)
        self._kept_bytes, self._paused = size_bytes, paused
        if self.unacknowledged >= STREAM_WINDOW // 4 and self.receiving and not paused:
            self._streams.emit(
                encode_frame(WINDOW_UPDATE, 0, self._id, self.unacknowledged.to_bytes(4))
            )
            self.unacknowledged = 0

    @property
    def is_complete(self) -> bool:
        """Whether the whole response is in the queue."""
        return self._trailers is not None

    def schedule(self) -> None:
        """Join the waiting streams, if there is data and a window for it."""
        if self._queue and self._streams.initial_window + self.credit > 0:
            self._streams.waiting[self] = None

    def send_frame(self) -> None:
        """Send one frame from the queue, after the stream's turn has come."""
        streams, queue = self._streams, self._queue
        assert queue
        size = min(len(queue), FRAME_BYTES, streams.window, streams.initial_window + self.credit)
        if size <= 0:  # SETTINGS has shrunk the window
            return
        streams.frames.append(encode_frame(DATA, 0, self._id, queue[:size]))
        del queue[:size]
        streams.window -= size
        streams.room -= size
        self.credit -= size
        self._count(-size)
        self.schedule()
        if not queue and self._trailers is not None:
            self.finish(self._trailers)
        elif self.reader is not None and len(queue) < CONGESTED_BYTES:
            self.reader.on_writable()

    def abandon(self, error: ErrorCode | None = None) -> None:
        """End the stream before its response, with RST_STREAM if there is an error to report."""
        if self._id not in self._streams.open:
            return
        if error is not None:
            self._streams.reset(self._id, error)
        reader, self._queue, self.receiving = self.reader, None, False
        self._streams.waiting.pop(self, None)
        self._complete()
        if reader is not None:
            reader.abandon()

    def _consume_window(self, size: int) -> bool:
        """Take one frame's worth from the windows, if it may be sent now."""
        streams = self._streams
        if (
            size > FRAME_BYTES
            or size > streams.room
            or size > streams.window
            or size > streams.initial_window + self.credit
            or streams.waiting
        ):
            return False
        streams.room -= size
        streams.window -= size
        self.credit -= size
        return True

    def _count(self, size_bytes: int) -> None:
        self.held_bytes += size_bytes
        self._streams.held_bytes += size_bytes

    def _complete(self) -> None:
        streams = self._streams
        self.reader = None
        del streams.open[self._id]
        streams.held_bytes -= self.held_bytes
        if self.receiving:  # RFC 9113, section 8.1: the rest of the request is not needed
            streams.reset(self._id, ErrorCode.NO_ERROR)
