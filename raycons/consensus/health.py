"""What a replica measures to tell whether it is slower than its peers; see `degradation`."""

from collections import deque

from raycons.consensus.contract import NEVER

RECENT_SYNCS = 4
RECENT_LOSSES = 5
MAX_LOSSES_PER_GAP = 2  # so that one or two outages make no link lossy


class SyncTimes:
    """The durations of a disk's latest syncs.

    One sync runs at a time, so a write may first wait for another one. That wait does not count.

    >>> syncs = SyncTimes()
    >>> syncs.finished(written_at=0.0, now=2.0)
    >>> syncs.finished(written_at=0.5, now=3.0)
    >>> list(syncs.recent_s)[-2:]
    [2.0, 1.0]
    """

    __slots__ = ("finished_at", "recent_s")

    def __init__(self) -> None:
        self.finished_at = -NEVER
        self.recent_s = deque([0.0], maxlen=RECENT_SYNCS)

    def finished(self, written_at: float, now: float) -> None:
        """A sync ended, whose oldest write was emitted at `written_at`."""
        self.recent_s.append(now - max(written_at, self.finished_at))
        self.finished_at = now


class PeerHealth:
    """What a leader knows about a peer's disk and link, from the answers to its heartbeats."""

    __slots__ = ("lost_at", "sync_s")

    def __init__(self) -> None:
        self.sync_s = NEVER  # as the peer last reported it
        # When the leader noticed the latest losses.
        self.lost_at = deque([-NEVER] * RECENT_LOSSES, maxlen=RECENT_LOSSES)

    def note_gap(self, heartbeats: int, now: float) -> None:
        """An answer followed this many that are missing."""
        self.lost_at.extend([now] * min(heartbeats, MAX_LOSSES_PER_GAP))

    def note_overtaken(self) -> None:
        """A missing answer arrived after all: it had waited for the peer's disk."""
        self.lost_at.appendleft(-NEVER)  # which drops the latest loss
