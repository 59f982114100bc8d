"""How long each proxy leader takes to settle a slot, compared with the fastest one."""

from collections.abc import Sequence

from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import Index, ReplicaId

SLOW_RATIO = 1.25  # to the fastest proxy
NOISE_S = 0.002  # a smaller difference says nothing about the proxies
VALID_TIMEOUTS = 20  # election timeouts after which a slow proxy gets another try
_GAIN = 1 / 4  # the weight of a new sample


class ProxyTimes:
    """Times one slot per proxy at a time.

    >>> times = ProxyTimes(election_timeout_s=0.2)
    >>> for proxy, took_s in [(3, 0.1), (4, 0.02)]:
    ...     times.handed(proxy, slot=proxy, now=0.0)
    ...     times.settled(proxy, slot=proxy, now=took_s)
    >>> times.fast([3, 4], now=1.0), times.fast([3], now=1.0), times.fast([3, 4], now=5.0)
    ([4], [3], [3, 4])
    """

    def __init__(self, election_timeout_s: float) -> None:
        self._valid_s = VALID_TIMEOUTS * election_timeout_s
        self._timed: dict[ReplicaId, tuple[Index, float]] = {}  # a slot, and when the proxy got it
        self._means: dict[ReplicaId, tuple[float, float]] = {}  # seconds, and when they expire

    def handed(self, proxy: ReplicaId, slot: Index, now: float) -> None:
        """The leader sent this slot to the proxy."""
        if proxy not in self._timed:
            self._timed[proxy] = slot, now

    def settled(self, proxy: ReplicaId, slot: Index, now: float) -> None:
        """The proxy reported this slot as chosen."""
        if proxy in self._timed and slot >= self._timed[proxy][0]:
            self._add(proxy, now - self._timed.pop(proxy)[1], now)

    def missed(self, proxy: ReplicaId, handed_at: float, now: float) -> None:
        """The leader no longer waits for the proxy to settle a slot."""
        self._timed.pop(proxy, None)
        self._add(proxy, now - handed_at, now)

    def forget(self, proxy: ReplicaId) -> None:
        """The proxy is lost, and may return as another process."""
        self._timed.pop(proxy, None)
        self._means.pop(proxy, None)

    def fastest_s(self, now: float) -> float:
        """The time that the fastest proxy needs; infinite without a measurement."""
        return min([self._mean_s(id, now, NEVER) for id in self._means], default=NEVER)

    def fast(self, proxies: Sequence[ReplicaId], now: float) -> list[ReplicaId]:
        """These proxies, without those that are clearly slower than another of them."""
        best_s = min([self._mean_s(id, now, NEVER) for id in proxies], default=NEVER)
        return [id for id in proxies if self._mean_s(id, now, 0.0) <= SLOW_RATIO * best_s + NOISE_S]

    def _mean_s(self, proxy: ReplicaId, now: float, unknown_s: float) -> float:
        mean_s, until = self._means.get(proxy, (0.0, -NEVER))
        return mean_s if now < until else unknown_s

    def _add(self, proxy: ReplicaId, sample_s: float, now: float) -> None:
        mean_s = self._mean_s(proxy, now, sample_s)
        self._means[proxy] = mean_s + _GAIN * (sample_s - mean_s), now + self._valid_s
