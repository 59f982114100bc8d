"""Flow control for a snapshot: the pieces in flight to one receiver.

The receiver takes pieces only in order, and acknowledges them by requesting the next one. After a
loss, the sender repeats everything from the lost piece on (go-back-N).

Heartbeats share the connection, so pieces must not queue up in it for long. The window therefore
grows only while the round trip stays near its minimum, and shrinks otherwise. It tolerates a delay
of half a heartbeat interval, or two busy members would take turns waiting for each other.
"""

from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from raycons.config import RaftSettings
from raycons.consensus.contract import NEVER

MIN_PIECES = 8  # a busy member also answers late, and the snapshot must keep up with its log
MAX_PIECES = 64


class EncodedChunk(NamedTuple):
    """One piece of a snapshot."""

    sequence: int
    data: bytes
    final: bool


@dataclass(slots=True)
class _InFlight:
    chunk: EncodedChunk
    sent_at: float
    repeated: bool = False


class SendWindow:
    """The pieces that were sent, but not acknowledged."""

    def __init__(self, settings: RaftSettings, chunk_bytes: int, now: float) -> None:
        self._settings = settings
        self._chunk_bytes = chunk_bytes
        self.acknowledged = 0  # the number of pieces that the receiver has
        self.acknowledged_bytes = 0
        self.advanced_at = now
        self._in_flight: deque[_InFlight] = deque()
        self._lost: deque[EncodedChunk] = deque()  # the pieces after those, to be sent again
        self._has_final = False
        self._pieces = float(MIN_PIECES)  # the size of the window
        self._offered_bytes = 0  # the receiver's limit; 0: one piece at a time
        self._rtt_s, self._min_rtt_s = 0.0, NEVER

    @property
    def end(self) -> int:
        """The number of the first piece that was never sent."""
        return self.acknowledged + len(self._in_flight) + len(self._lost)

    @property
    def is_open(self) -> bool:
        """Whether there is another piece, and room for it."""
        if self._has_final and not self._lost:
            return False
        # A short piece has many records, and takes as long to store as a full one.
        used = sum([max(len(each.chunk.data), self._chunk_bytes) for each in self._in_flight])
        return not used or used < min(self._pieces * self._chunk_bytes, self._offered_bytes)

    def add(self, chunk: EncodedChunk, now: float) -> None:
        """Piece `end` is sent."""
        self._in_flight.append(_InFlight(chunk, now))
        self._has_final = chunk.final

    def take_lost(self, now: float) -> EncodedChunk | None:
        """The next piece to send again, if there is one."""
        if not self._lost:
            return None
        self._in_flight.append(_InFlight(self._lost.popleft(), now, repeated=True))
        return self._in_flight[-1].chunk

    def acknowledge(self, next: int, offered_bytes: int, now: float) -> None:
        """The receiver has all pieces before `next`, and accepts `offered_bytes` in flight."""
        assert self.acknowledged < next <= self.end
        for _ in range(next - self.acknowledged):
            if self._in_flight:
                sent = self._in_flight.popleft()
                self.acknowledged_bytes += len(sent.chunk.data)
                if not sent.repeated:  # otherwise the answer may be for either copy
                    self._resize(now - sent.sent_at)
            else:
                self.acknowledged_bytes += len(self._lost.popleft().data)
        self.acknowledged, self.advanced_at = next, now
        self._offered_bytes = offered_bytes

    def rewind(self, now: float) -> None:
        """If the oldest piece is overdue, send it again, and the others once it has arrived."""
        settings = self._settings
        timeout_s = max(
            settings.heartbeat_interval_s, 2 * min(self._rtt_s, settings.election_timeout_s)
        )
        if self._in_flight and now >= self._in_flight[0].sent_at + timeout_s:
            self._lost.extendleft(each.chunk for each in reversed(self._in_flight))
            self._in_flight.clear()
            self._pieces, self._offered_bytes = MIN_PIECES, 0

    def _resize(self, rtt_s: float) -> None:
        """Double or halve the window in the course of a round trip."""
        self._rtt_s, self._min_rtt_s = rtt_s, min(rtt_s, self._min_rtt_s)
        queued_s = rtt_s - self._min_rtt_s
        tolerated_s = max(self._min_rtt_s, self._settings.heartbeat_interval_s) / 2
        step = 1 if queued_s < tolerated_s else -0.5
        self._pieces = min(max(self._pieces + step, MIN_PIECES), MAX_PIECES)
