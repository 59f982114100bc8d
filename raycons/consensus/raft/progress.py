"""The leader's view of one follower, and the limits for sending to it.

PROBE       finds where the logs diverge, with one Append at a time
REPLICATE   the logs match, or a new leader assumes so: Appends are pipelined, within limits
SNAPSHOT    the entries that the follower needs are compacted away: it gets the state instead
"""

import enum

from raycons.config import RaftSettings
from raycons.consensus.common.progress import PeerProgress
from raycons.consensus.quorum import Index


class Mode(enum.Enum):
    """How the leader sends to a follower."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress(PeerProgress):
    """The leader's record of one follower."""

    __slots__ = ("match", "match_round", "mode", "next", "probing")

    def __init__(
        self, next: Index, settings: RaftSettings, now: float, mode: Mode = Mode.PROBE
    ) -> None:
        super().__init__(settings, now)
        self.mode = mode
        self.match: Index = 0  # acknowledged in this term: on the follower's disk
        self.match_round = 0  # the newest round when `match` last rose
        self.next: Index = next  # the first entry to send
        self.probing = False  # a probe is in flight

    @property
    def condition(self) -> str:
        return self.mode.value

    def may_send(self, now: float) -> bool:
        """Whether the leader may send another Append now."""
        if self.probing:
            return False
        if self.mode is Mode.REPLICATE:
            return self.window.has_room(now)
        return self.mode is Mode.PROBE

    def sent(self, last: Index, size: int, now: float) -> None:
        """An Append with entries up to `last` was sent."""
        if self.mode is Mode.REPLICATE:
            self.next = last + 1
            self.window.add(last, size, now)
        else:
            self.probing = True

    def sent_piece(self, round: int) -> None:
        """A piece of a snapshot was sent after this round."""
        self.sent_round = round

    def acknowledged(self, matched: Index, round: int, now: float) -> bool:
        """The follower has everything up to `matched`; return False if that was known."""
        self.window.acknowledge(matched, now)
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
        self.window.clear()

    def become_probe(self, next: Index) -> None:
        """Find where the logs diverge, starting at `next`."""
        self.mode, self.probing = Mode.PROBE, False
        self.next = max(next, self.match + 1)
        self.window.clear()

    def become_snapshot(self) -> None:
        """Send the state; Appends wait."""
        self.mode, self.probing = Mode.SNAPSHOT, False
        self.window.clear()
