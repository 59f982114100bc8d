"""Estimates a round-trip time, and derives timeouts from it as TCP does (RFC 6298)."""

_GAIN = 1 / 8  # the weight of a new sample in the mean
_DEVIATION_GAIN = 1 / 4
_DEVIATIONS = 4  # between the mean and the timeout
_MIN_MARGIN = 1 / 4  # as a share of the mean: the deviation of a steady link approaches 0


class RttEstimator:
    """The smoothed round-trip time to one destination, and its mean deviation.

    A sample must pair an answer with the very message that caused it, not with a retransmission.

    >>> rtt = RttEstimator()
    >>> rtt.timeout_s(0.05)
    0.05
    >>> for _ in range(20):
    ...     rtt.add(0.2)
    >>> rtt.smoothed_s, rtt.timeout_s(0.05), rtt.timeout_s(1.0)
    (0.2, 0.25, 1.0)
    """

    __slots__ = ("deviation_s", "smoothed_s")

    def __init__(self) -> None:
        self.smoothed_s = 0.0  # 0: not measured yet
        self.deviation_s = 0.0

    def add(self, sample_s: float) -> None:
        """An answer arrived this long after its request was sent."""
        if self.smoothed_s:
            error_s = sample_s - self.smoothed_s
            self.deviation_s += _DEVIATION_GAIN * (abs(error_s) - self.deviation_s)
            self.smoothed_s += _GAIN * error_s
        else:
            self.smoothed_s, self.deviation_s = sample_s, sample_s / 2

    def timeout_s(self, floor_s: float) -> float:
        """How long to wait for an answer before assuming that it is lost; at least `floor_s`."""
        margin_s = max(_DEVIATIONS * self.deviation_s, _MIN_MARGIN * self.smoothed_s)
        return max(floor_s, self.smoothed_s + margin_s)
