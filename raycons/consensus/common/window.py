"""The in-flight window: the entries that a leader has sent to one peer without an answer.

Entries that wait for a full window leave together, so a slow peer gets few, full messages. On a
long link, however, a small window is full although the peer keeps up, and writes wait for up to a
second round trip. So by default, the window of a distant peer also admits whatever the leader sends
within two round trips, up to the limit in bytes. A peer that takes longer than that to answer is
slow rather than distant, and gets the small window. A busy peer looks distant, too, because
heartbeats wait behind its entries. So after a late answer, the window grows only by one message for
each answer in time, as in TCP's slow start.
"""

from collections import deque

from raycons.config import ADAPTIVE_WINDOW, SMALL_WINDOW, RaftSettings
from raycons.consensus.quorum import Index

DISTANT_S = 0.008  # below this round trip, the small window admits a message per millisecond
ROUND_TRIPS = 2  # for an answer, which also waits for the peer's disk
SAMPLES = 5  # heartbeats; the fastest one shows the distance


class InflightWindow:
    """The unacknowledged messages to one peer, and their limits."""

    __slots__ = (
        "_adapts", "_limit", "_max_bytes", "_max_messages", "_round_trips_s", "_span_s",
        "distance_s", "messages", "size_bytes",
    )  # fmt: skip

    def __init__(self, settings: RaftSettings) -> None:
        self.messages: deque[tuple[Index, int, float]] = deque()  # last index, bytes, time sent
        self.size_bytes = 0
        self.distance_s = 0.0  # the round trip without queues; 0: not measured yet
        self._adapts = settings.max_inflight_messages == ADAPTIVE_WINDOW
        self._max_messages = fixed_messages(settings)
        self._max_bytes = settings.max_inflight_bytes
        self._round_trips_s: deque[float] = deque(maxlen=SAMPLES)
        self._span_s = 0.0  # the window grows while its oldest message is younger than this
        self._limit = ADAPTIVE_WINDOW  # and up to so many messages

    def has_room(self, now: float) -> bool:
        """Whether the leader may send another message."""
        if self.size_bytes >= self._max_bytes:
            return False
        if len(self.messages) < self._max_messages:
            return True
        return len(self.messages) < self._limit and now - self.messages[0][2] < self._span_s

    def add(self, last: Index, size_bytes: int, now: float) -> None:
        """The leader sent entries up to `last`."""
        self.messages.append((last, size_bytes, now))
        self.size_bytes += size_bytes

    def acknowledge(self, index: Index, now: float) -> None:
        """The peer has all entries up to `index`."""
        messages = self.messages
        while messages and messages[0][0] <= index:
            _, size_bytes, sent_at = messages.popleft()
            self.size_bytes -= size_bytes
            if now - sent_at < self._span_s:
                self._limit += 1
            elif self.distance_s:
                self._limit = len(messages)

    def note_round_trip(self, rtt_s: float) -> None:
        """The peer echoed a heartbeat after this time."""
        # Heartbeats queue behind the entries. If a grown window counted its own queue as distance,
        # it would grow without end.
        if len(self.messages) <= self._max_messages:
            self._round_trips_s.append(rtt_s)
            self.distance_s = min(self._round_trips_s)
            grows = self._adapts and self.distance_s >= DISTANT_S
            self._span_s = ROUND_TRIPS * self.distance_s if grows else 0.0
            if not self.messages:
                self._limit = ADAPTIVE_WINDOW

    def make_room(self, now: float) -> None:
        """An answer is overdue: if the window is full, drop its oldest messages."""
        if not self.has_room(now):
            self._limit = 0
            for _ in range(max(1, len(self.messages) + 1 - self._max_messages)):
                self.size_bytes -= self.messages.popleft()[1]

    def clear(self) -> None:
        """Forget all messages, because they may be lost."""
        self.messages.clear()
        self.size_bytes = 0


def fixed_messages(settings: RaftSettings) -> int:
    """The number of messages that may be in flight at any distance."""
    limit = settings.max_inflight_messages
    return SMALL_WINDOW if limit == ADAPTIVE_WINDOW else limit
