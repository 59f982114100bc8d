"""The leader's view of one follower, and the limits for sending to it.

PROBE       finds where the logs diverge, with one Append at a time
REPLICATE   the logs match, or a new leader assumes so: Appends are pipelined, within limits
SNAPSHOT    the entries that the follower needs are compacted away: it gets the state instead
"""

import enum
from collections import deque

from raycons.consensus.health import PeerHealth
from raycons.consensus.quorum import Index


class Mode(enum.Enum):
    """How the leader sends to a follower."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress:
    """The leader's record of one follower."""

    __slots__ = (
        "acked_round",
        "checked_round",
        "health",
        "heard_at",
        "inflight",
        "inflight_bytes",
        "match",
        "match_round",
        "mode",
        "next",
        "probing",
        "promised_until",
        "sent_round",
        "version",
    )

    def __init__(self, next: Index, now: float, mode: Mode = Mode.PROBE) -> None:
        self.mode = mode
        self.match: Index = 0  # acknowledged in this term: on the follower's disk
        self.match_round = 0  # the newest round when `match` last rose
        self.next: Index = next  # the first entry to send
        self.probing = False  # a probe is in flight
        self.inflight: deque[tuple[Index, int]] = deque()  # (last index, bytes) of each Append
        self.inflight_bytes = 0
        self.sent_round = 0  # the newest round when the leader began to wait for an answer
        self.heard_at = now
        self.health = PeerHealth()
        self.acked_round = 0
        self.checked_round = 0  # the last heartbeat at which the leader checked for lost messages
        # the end of its promise not to vote, on the leader's clock, with the margin subtracted
        self.promised_until = 0.0
        self.version = 0  # the newest format that it handles; 0: not reported yet

    @property
    def condition(self) -> str:
        return self.mode.value

    def may_send(self, max_messages: int, max_bytes: int) -> bool:
        """Whether the leader may send another Append now."""
        if self.probing:
            return False
        if self.mode is Mode.REPLICATE:
            return len(self.inflight) < max_messages and self.inflight_bytes < max_bytes
        return self.mode is Mode.PROBE

    def sent(self, last: Index, size: int) -> None:
        """An Append with entries up to `last` was sent."""
        if self.mode is Mode.REPLICATE:
            self.next = last + 1
            self.inflight.append((last, size))
            self.inflight_bytes += size
        else:
            self.probing = True

    def sent_piece(self, round: int) -> None:
        """A piece of a snapshot was sent after this round."""
        self.sent_round = round

    def make_room(self, max_messages: int, max_bytes: int) -> None:
        """If the window is full, drop its oldest Append."""
        if self.mode is Mode.REPLICATE and not self.may_send(max_messages, max_bytes):
            self.inflight_bytes -= self.inflight.popleft()[1]

    def acknowledged(self, matched: Index, round: int) -> bool:
        """The follower has everything up to `matched`; return False if that was known."""
        while self.inflight and self.inflight[0][0] <= matched:
            self.inflight_bytes -= self.inflight.popleft()[1]
        news = matched > self.match
        # A newer acknowledgement may arrive first, so an old one never lowers `match`.
        if news:
            self.match, self.match_round = matched, round
        self.next = max(self.next, matched + 1)
        return news

    def become_replicate(self) -> None:
        """The logs match up to `match`: pipeline from there."""
        self.mode, self.probing = Mode.REPLICATE, False
        self.next = self.match + 1
        self._forget_inflight()

    def become_probe(self, next: Index) -> None:
        """Find where the logs diverge, starting at `next`."""
        self.mode, self.probing = Mode.PROBE, False
        self.next = max(next, self.match + 1)
        self._forget_inflight()

    def become_snapshot(self) -> None:
        """Send the state; Appends wait."""
        self.mode, self.probing = Mode.SNAPSHOT, False
        self._forget_inflight()

    def _forget_inflight(self) -> None:
        self.inflight.clear()
        self.inflight_bytes = 0
