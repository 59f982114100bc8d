"""An actor's frames for one caller, which leave as the return values of that caller's calls.

A Ray call costs far more CPU time than the frames that it carries, so a request and its answer
should share one. The actor keeps each call open, and returns the oldest when it has frames:

    call 1 (empty)      stays open
    call 2 (request a)  stays open; call 1 returns the answer to a
    call 3 (request b)  stays open; call 2 returns the answer to b

One call is always left for the next frame. The caller reads the return values in the order of its
calls, so frames keep their order.
"""

import asyncio
import struct
from collections import deque

from raycons.runtime.transport.fair_queue import FairQueue
from raycons.runtime.transport.frame_receiver import TransportContext

MAX_HELD = 2  # open calls of one caller; one more makes the oldest return
LISTEN_S = 10.0  # a call returns after this time at the latest

_MARK = b"\xff\xff\xff\xff"  # no frame has this length
_PREFIX = struct.Struct("<4sQ")


def numbered(number: int, frames: bytes) -> bytes:
    """The argument of a call that stays open; bytes, because Ray would pickle a pair."""
    return _PREFIX.pack(_MARK, number) + frames


def split_number(payload: bytes) -> tuple[int, bytes]:
    """The number and the frames of a call; 0 if it has no number and must return at once.

    >>> split_number(numbered(7, b"frames")), split_number(b"frames")
    ((7, b'frames'), (0, b'frames'))
    """
    if len(payload) < _PREFIX.size or not payload.startswith(_MARK):
        return 0, payload
    return _PREFIX.unpack_from(payload)[1], payload[_PREFIX.size :]


class Mailbox:
    """The frames that wait for a call, or the calls that wait for frames."""

    def __init__(self, common: TransportContext) -> None:
        self.frames = FairQueue()
        self.in_use = False  # whether the caller has asked for frames since the last `reset`
        self._common = common
        self._held: deque[asyncio.Future[bytes]] = deque()
        self._newest = 0  # the highest number of any call
        self._returned_bytes: dict[int, int] = {}  # by the last call, for each stream

    @property
    def holds_calls(self) -> bool:
        """Whether a call is open."""
        return bool(self._held)

    def buffered_bytes(self, stream: int) -> int:
        """The size of the waiting frames, and of the last ones until the caller asks for more."""
        returned_bytes = 0 if self._held else self._returned_bytes.get(stream, 0)
        return self.frames.size_bytes(stream) + returned_bytes

    def put(self, frame: bytes, stream: int = 0) -> None:
        """Send a frame at the end of this turn, or with the next call if none is open."""
        if not self.frames:
            self._common.turn.flush_later(self)
        self.frames.put(frame, stream)

    def hold(self, number: int) -> asyncio.Future[bytes]:
        """Keep the call with this number open; the result is the frames that it returns."""
        call: asyncio.Future[bytes] = self._common.loop.create_future()
        if number < self._newest:
            # Ray let a later call overtake this one, and the caller reads this one's result first.
            call.set_result(b"")
            return call
        self._newest, self.in_use = number, True
        self._held.append(call)
        timer = self._common.loop.call_later(LISTEN_S, self._expire, call)
        call.add_done_callback(lambda _: timer.cancel())
        self.flush()
        if len(self._held) > MAX_HELD:
            self._return_oldest(b"")
        return call

    def flush(self) -> None:
        """Let the oldest calls return the waiting frames."""
        while self.frames and self._held:
            payload = self.frames.take()
            self._common.counters["frames_sent"] += payload.frames
            self._common.counters["bytes_sent"] += len(payload.data)
            self._return_oldest(payload.data)
            self._returned_bytes = payload.stream_bytes

    def release(self) -> None:
        """Let all calls return without frames, because the caller no longer waits for them."""
        while self._held:
            self._return_oldest(b"")

    def reset(self) -> None:
        """The caller's channel has ended: release its calls, and drop the frames."""
        self.release()
        self._common.counters["dropped_unreachable"] += self.frames.clear()
        self.in_use = False

    def _expire(self, call: asyncio.Future[bytes]) -> None:
        while call in self._held:
            self._return_oldest(b"")

    def _return_oldest(self, frames: bytes) -> None:
        call = self._held.popleft()
        self._returned_bytes = {}
        if not call.cancelled():
            call.set_result(frames)
