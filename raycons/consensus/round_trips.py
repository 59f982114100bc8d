"""The round-trip times from a replica to its peers.

A leader measures them with its heartbeats. A pre-candidate measures them with its pre-votes, so a
group that cannot elect a leader still finds out that its election timeout is too short.

Only retries depend on these times. Election timeouts and leases never do.
"""

import math
from collections import defaultdict
from collections.abc import Container

from raycons.consensus.quorum import ReplicaId
from raycons.util.rtt import RttEstimator

MIN_ROUND_TRIPS = 4  # in an election timeout; with fewer, candidates often interrupt each other
LASTING_S = 2.0  # a peer that answers late for less time than this was only busy or paused
VALID_TIMEOUTS = 10  # election timeouts after which a measurement is out of date


class _Link:
    __slots__ = ("measured_at", "rtt", "slow_since")

    def __init__(self) -> None:
        self.rtt = RttEstimator()
        self.measured_at = -math.inf
        self.slow_since = math.inf  # all samples since then were too long for the election timeout


class PeerRoundTrips:
    """One estimate for each peer."""

    def __init__(self, election_timeout_s: float) -> None:
        self._election_timeout_s = election_timeout_s
        self._limit_s = election_timeout_s / MIN_ROUND_TRIPS
        self._valid_s = election_timeout_s * VALID_TIMEOUTS
        self._links: defaultdict[ReplicaId, _Link] = defaultdict(_Link)

    def add(self, peer: ReplicaId, sent_at: float, now: float) -> None:
        """`peer` answered a message that was sent at `sent_at`."""
        link = self._links[peer]
        if now - link.measured_at > self._valid_s:
            link = self._links[peer] = _Link()
        link.rtt.add(now - sent_at)
        link.measured_at = now
        link.slow_since = min(link.slow_since, now) if now - sent_at > self._limit_s else math.inf

    def note_catching_up(self, peer: ReplicaId) -> None:
        """`peer` is far behind. Its answers queue behind that work, and don't show its distance."""
        self._links[peer].slow_since = math.inf

    def timeout_s(self, now: float, unknown_s: float) -> float:
        """How long the slowest peer may take to answer; `unknown_s` without a measurement.

        It is at most an election timeout, because a sample may include a long pause of the peer.
        """
        links = self._recent(self._links, now)
        slowest_s = max((link.rtt.timeout_s(0.0) for link in links), default=unknown_s)
        return min(slowest_s, self._election_timeout_s)

    def excessive_s(self, peers: Container[ReplicaId], now: float) -> float:
        """The longest round trip to `peers` that is too long for the election timeout; 0: none."""
        links = self._recent(peers, now)
        slow = (link for link in links if link.measured_at - link.slow_since >= LASTING_S)
        return max((link.rtt.smoothed_s for link in slow), default=0.0)

    def _recent(self, peers: Container[ReplicaId], now: float) -> list[_Link]:
        since = now - self._valid_s
        return [it for id, it in self._links.items() if id in peers and it.measured_at >= since]
