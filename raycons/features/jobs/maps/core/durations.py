"""How long the units of a batch take, as a histogram of some hundred bytes."""

import math

import msgspec

BUCKETS_PER_DOUBLING = 4  # so a quantile is at most 19 percent too high
SHORTEST_S = 1e-6


class Durations(msgspec.Struct, frozen=True, array_like=True):
    """A histogram of attempt durations. With `batch_size`, each unit counts its whole call.

    >>> durations = Durations()
    >>> durations.add(0.9, units=99), durations.add(60.0)
    (None, None)
    >>> durations.count, durations.quantile(0.5), durations.buckets()
    (100, 1.0, [(1.0, 99), (64.0, 1)])
    """

    counts: dict[int, int] = {}  # by the logarithm of the bucket's upper bound

    @property
    def count(self) -> int:
        """The number of attempts."""
        return sum(self.counts.values())

    def buckets(self) -> list[tuple[float, int]]:
        """Return the upper bound in seconds and the count of each non-empty bucket, in order."""
        return [(2 ** (at / BUCKETS_PER_DOUBLING), n) for at, n in sorted(self.counts.items())]

    def quantile(self, share: float) -> float | None:
        """Return a quantile of the durations in seconds, or None if no attempt has finished."""
        left = share * self.count
        for bound_s, count in self.buckets():
            if (left := left - count) <= 0:
                return bound_s
        return None

    def add(self, took_s: float, units: int = 1) -> None:
        """@private Count attempts of this duration."""
        at = math.ceil(BUCKETS_PER_DOUBLING * math.log2(max(took_s, SHORTEST_S)))
        self.counts[at] = self.counts.get(at, 0) + units

    def merge(self, other: Durations) -> None:
        """@private Count those of another histogram, too."""
        for at, count in other.counts.items():
            self.counts[at] = self.counts.get(at, 0) + count
