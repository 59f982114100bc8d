"""Spaces a client's frames if the group has too few slots for them (see `LeaderHint.max_frames`).

Each frame takes a slot of MultiPaxos' window. With `limit` frames in flight, the next one waits for
that fraction of their latency, and takes all the writes that arrive in between. A full frame leaves
at once. It does not restart the wait, or a stream of them would hold up lease renewals and reads.
"""

import math

from raycons.runtime.client.requests.calls import CommandBatch
from raycons.runtime.member.protocol import spaced_until


class FrameSpacing:
    """The frames in flight, and when the next one may leave."""

    def __init__(self) -> None:
        self.limit = 0  # 0: none
        self.sent_at: dict[CommandBatch, float] = {}  # of the unfinished frames, the oldest first
        self.emptied_at = -math.inf  # when the queues were last emptied into frames

    def next_frame_at(self) -> float:
        """The earliest time for a frame that is not full."""
        if not 0 < self.limit <= len(self.sent_at):
            return -math.inf
        return spaced_until(next(iter(self.sent_at.values())), self.emptied_at, self.limit)
