"""Decides how many tombstones a collection takes, and how long each of its steps may last.

Nothing here affects safety, because a collection can be abandoned at any step: see `collection`.
"""

from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.util.latency import LatencyEstimator

COLLECTED_AT_ONCE = 256
COLLECTION_RTTS = 5  # the round trips of a collection
MAX_DOUBLINGS = 3  # of the timeout of a step


class StepTimer:
    """The deadline of a collection's present step.

    The proposer measures the round trip to a quorum, but a step waits for the farthest member. So
    the timeout doubles when it expires, and halves after a success.
    """

    def __init__(self, proposer: Proposer) -> None:
        self.deadline = NEVER
        self._proposer = proposer
        self._doublings = 0
        self._rtt = LatencyEstimator(proposer.settings.patience_s)  # to the farthest member
        self._began = 0.0

    @property
    def collection_s(self) -> float:
        """How long a whole collection is expected to take."""
        proposer = self._proposer
        # In a duel, no step may complete, so timeouts are the only sign of a distant member.
        suspected_s = proposer.round_trips_s(COLLECTION_RTTS * 2**self._doublings, 0.0)
        limit_s = 2.0**MAX_DOUBLINGS * proposer.settings.step_patience_s
        return max(COLLECTION_RTTS * self._rtt.smoothed_s, min(suspected_s, limit_s))

    def start(self, now: float) -> None:
        """A step begins; NEVER: the collection has ended."""
        self._began = now
        self.deadline = now + self._proposer.step_patience_s * 2**self._doublings

    def note_round_trip(self, now: float) -> None:
        """All members have answered the request of this step."""
        self._rtt.observe(self._began, now)

    def note_success(self) -> None:
        self._doublings = max(self._doublings - 1, 0)

    def note_timeout(self) -> None:
        self._doublings = min(self._doublings + 1, MAX_DOUBLINGS)
