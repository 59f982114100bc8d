"""Decides whether a member's disk has room for a snapshot.

A snapshot is staged next to the old state, because deleting that first would lose acknowledged
writes. A member without room for both declines the snapshot, and keeps its state and its vote. The
sender keeps offering the first piece, so the transfer begins as soon as there is room.

The announced size is an estimate, releases up to 0.6.0 announce none, and other programs use the
disk as well. So the member also abandons a transfer that has used up half of its margin.
"""

from raycons.consensus.contract import NEVER
from raycons.consensus.messages import SnapshotChunk

RETRY_S = 60.0  # after an abandoned transfer, if there is no more room: the state may have shrunk


class SnapshotRoom:
    """The free space of a member's disk, and what a snapshot needs of it."""

    def __init__(self) -> None:
        self._free_bytes: int | None = None  # None: not measured yet, or the store is in memory
        self._margin_bytes = 0
        self._free_at_start: int | None = None  # of the current transfer
        self._staged_bytes = 0
        self._abandoned_bytes, self._abandoned_at = 0, -NEVER  # what that transfer had used
        self.declined_bytes = 0  # the size of the last snapshot, if it was declined

    def measured(self, free_bytes: int, margin_bytes: int) -> None:
        """The disk has `free_bytes`, of which a snapshot must leave `margin_bytes`."""
        self._free_bytes, self._margin_bytes = free_bytes, margin_bytes

    @property
    def is_limited(self) -> bool:
        """Whether the free space is known."""
        return self._free_bytes is not None

    def missing_bytes(self, size_bytes: int) -> int:
        """How much more free space a snapshot of this size needs."""
        if self._free_bytes is None:
            return 0
        return max(0, size_bytes + self._margin(size_bytes) - self._free_bytes)

    def admit(self, chunk: SnapshotChunk, now: float) -> bool:
        """Take the room for the next piece; False: decline the whole snapshot."""
        if chunk.sequence == 0:
            self._free_at_start, self._staged_bytes, self.declined_bytes = None, 0, 0
        self._staged_bytes += len(chunk.data)
        if self._free_bytes is None:
            return True
        if self._free_at_start is None:
            known_bytes = self._abandoned_bytes if now < self._abandoned_at + RETRY_S else 0
            size_bytes = max(chunk.size_bytes, len(chunk.data), known_bytes)
            if self.missing_bytes(size_bytes):
                self.declined_bytes = size_bytes
                return False
            self._free_at_start = self._free_bytes
        left_bytes = self._free_bytes - len(chunk.data)
        # Tables are compressed, so the pieces may have used less than their size.
        used_bytes = min(self._staged_bytes, self._free_at_start - left_bytes)
        size_bytes = max(chunk.size_bytes, used_bytes)
        if left_bytes < self._margin(size_bytes) // 2:
            self._abandoned_bytes, self._abandoned_at = used_bytes, now
            self.declined_bytes = size_bytes
            return False
        self._free_bytes = left_bytes  # until the next measurement
        return True

    def _margin(self, size_bytes: int) -> int:
        """The room to write out the store's buffers, and to merge its new tables."""
        return min(size_bytes, self._margin_bytes)
