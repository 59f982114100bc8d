"""Tracks the size of a group's log, and decides where to cut it.

It records the size at a few positions up to which the state was written. So the cut is a look-up,
and no entry must be read for its size.

The receiver of a snapshot needs all entries after it, or it would need one snapshot after another.
The sender keeps them while the receiver advances, first through the snapshot and then through the
log. Each byte that it has received lets the log grow a little further, so the size of the state
bounds the log, and writers never wait for a slow receiver.
"""

from collections import deque
from typing import NamedTuple

from raycons.consensus.contract import Replica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.util.buggify import buggify

MARKS = 16  # recorded positions between an empty and a full log
FAR_TOO_LONG = 4  # times the limit; a longer log is cut even if followers need it

SCARCE_SHARE = 16  # on a disk that is nearly full, the limit is divided by this
LOG_PER_SNAPSHOT_BYTE = 2
STALL_TIMEOUTS = 25  # election timeouts without progress, after which a receiver has stalled


class LogTruncation(NamedTuple):
    """Remove the entries up to `through`, which have about `size_bytes`."""

    through: Index
    size_bytes: int


class NeededLog(NamedTuple):
    """Peers need the entries after `after`, for which the log may grow by `extra_bytes` more."""

    after: Index = 0
    extra_bytes: int = 0


class LogSize:
    """The log's size in bytes, as the sum of its encoded entries."""

    def __init__(self, size_bytes: int, limit_bytes: int) -> None:
        self.bytes = size_bytes
        self._limit = self._usual_limit = limit_bytes
        self._marks: deque[LogTruncation] = deque()

    def set_disk_pressure(self, *, scarce: bool) -> None:
        """Keep a shorter log while the disk is nearly full."""
        self._limit = self._usual_limit // SCARCE_SHARE if scarce else self._usual_limit

    def note_flushed(self, index: Index) -> None:
        """The state was written up to `index`, not necessarily to disk."""
        if not self._marks or self.bytes - self._marks[-1].size_bytes >= self._limit // MARKS:
            self._marks.append(LogTruncation(index, self.bytes))

    @property
    def exceeds_limit(self) -> bool:
        return self.bytes > self._limit

    @buggify("early-compaction")
    def truncation_point(self, durable_state: Index, needed: NeededLog) -> LogTruncation | None:
        """Where to cut the log; None if this is unnecessary or impossible.

        About half of the limit remains, so that a follower that was away for a moment needs no
        snapshot. Only entries in the durable state are removed. The `needed` entries also
        remain, up to four times the limit, plus their extra bytes unless the disk is nearly full.
        """
        if not self.exceeds_limit:
            return None
        through = durable_state
        extra_bytes = needed.extra_bytes if self._limit == self._usual_limit else 0
        if self.bytes <= FAR_TOO_LONG * self._limit + extra_bytes:
            through = min(through, needed.after)
        best: LogTruncation | None = None
        while self._marks and self._marks[0].through <= through:
            if best is not None and self.bytes - self._marks[0].size_bytes < self._limit // 2:
                break
            best = self._marks.popleft()
        return None if best is None else self._cut(best)

    def forced_truncation(self, through: Index) -> LogTruncation:
        """Cut the log there, whatever its size."""
        size_bytes = 0
        while self._marks and self._marks[0].through <= through:
            size_bytes = self._marks.popleft().size_bytes
        return self._cut(LogTruncation(through, size_bytes))

    def _cut(self, cut: LogTruncation) -> LogTruncation:
        self.bytes -= cut.size_bytes
        self._marks = deque(
            LogTruncation(mark.through, mark.size_bytes - cut.size_bytes) for mark in self._marks
        )
        return cut

    def reset(self) -> None:
        """Start again with an empty log."""
        self.bytes = 0
        self._marks.clear()


class _Receiver(NamedTuple):
    position: Index  # it needs the entries after this one
    snapshot_bytes: int  # received so far
    advanced_at: float


class LogRetention:
    """The peers for which a replica keeps its log."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._receivers: dict[ReplicaId, _Receiver] = {}
        self.stall_s = STALL_TIMEOUTS * replica.settings.election_timeout_s

    def snapshot_advanced(self, peer: ReplicaId, last: Index, size_bytes: int, now: float) -> None:
        """`peer` has received so much of a snapshot that ends with entry `last`."""
        self._receivers[peer] = _Receiver(last, size_bytes, now)

    def needed(self, now: float) -> NeededLog:
        """The entries that connected followers and the receivers of snapshots need."""
        replica, receivers = self._replica, self._receivers
        base = replica.log.base.index  # the log is of no use to a peer that is further behind
        for peer, receiver in list(receivers.items()):
            if (position := replica.position_of(peer)) > receiver.position:
                receiver = receivers[peer] = _Receiver(position, receiver.snapshot_bytes, now)
            if receiver.position < base or now > receiver.advanced_at + self.stall_s:
                del receivers[peer]
        since = now - replica.settings.election_timeout_s
        positions = [each.position for each in receivers.values()] + [
            each.match
            for each in replica.progress.values()
            if each.heard_at >= since and each.match >= base
        ]
        snapshot_bytes = max((each.snapshot_bytes for each in receivers.values()), default=0)
        return NeededLog(
            min(positions, default=replica.log.last_index), LOG_PER_SNAPSHOT_BYTE * snapshot_bytes
        )
