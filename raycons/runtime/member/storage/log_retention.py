"""Decides how much of a member's log its peers still need.

The receiver of a snapshot needs all entries after it, or it would need one snapshot after another.
The sender keeps them while the receiver advances, first through the snapshot and then through the
log. Each byte that it has received lets the log grow a little further, so the size of the state
bounds the log, and writers never wait for a slow receiver.
"""

from typing import NamedTuple

from raycons.consensus.contract import Replica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.storage.log_size import NeededLog

LOG_PER_SNAPSHOT_BYTE = 2
STALL_TIMEOUTS = 25  # election timeouts without progress, after which a receiver has stalled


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
