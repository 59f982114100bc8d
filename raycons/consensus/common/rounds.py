"""Heartbeat rounds: echoes from a quorum prove that a replica still led when it sent the round.

A leader starts a round at each beat, which is once per heartbeat interval, and also for reads. The
numbers continue from one term to the next, so an echo never confirms a later round by accident.
"""

from bisect import bisect
from collections import deque
from collections.abc import Collection

from raycons.consensus.deferral import ConfirmationQuorum
from raycons.consensus.quorum import ReplicaId

MAX_ROUNDS = 64  # with reads, in flight
# A lease needs the time at which a round was sent, so this must exceed the rounds in flight.
REMEMBERED_ROUNDS = 4 * MAX_ROUNDS


class HeartbeatRounds:
    """The rounds that a replica has sent in all its terms."""

    __slots__ = ("_sent_at", "at_beat", "newest", "recipients", "sampled")

    def __init__(self, thrift_s: float) -> None:
        self.newest = 0
        self.at_beat = 0  # the newest round at the last beat
        self.recipients = ConfirmationQuorum(thrift_s)  # of the rounds for reads
        # The rounds whose loss counts: one per beat, which went to all peers.
        self.sampled = deque([0], maxlen=REMEMBERED_ROUNDS)
        self._sent_at: deque[float] = deque(maxlen=REMEMBERED_ROUNDS)  # the last is `newest`

    def begin(self, skipped: Collection[ReplicaId], now: float) -> int:
        """Number a round that goes to all peers except `skipped`."""
        self.newest += 1
        self._sent_at.append(now)
        if not skipped and self.sampled[-1] <= self.at_beat:
            self.sampled.append(self.newest)
        return self.newest

    def note_beat(self) -> None:
        """A heartbeat interval has ended."""
        self.at_beat = self.newest

    def sent_at(self, round: int) -> float | None:
        """When the round was sent; None: too long ago."""
        age = self.newest - round
        return self._sent_at[-1 - age] if 0 <= age < len(self._sent_at) else None

    def sampled_between(self, earlier: int, later: int) -> int:
        return bisect(self.sampled, later - 1) - bisect(self.sampled, earlier)
