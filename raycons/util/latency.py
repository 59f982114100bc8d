"""Estimates how long requests take, from samples that an outage can prolong."""

import math

from raycons.util.rtt import RttEstimator

_JUMP = 1.5  # a sample that differs from the mean by this factor replaces it
_MIN_INTERVAL_S = 0.005  # between samples, so that fast requests do not pay for the estimate
_MIN_SAMPLE_S = 1e-6  # an estimate of 0 would mean that there is none


class LatencyEstimator(RttEstimator):
    """Ignores a single outage, but follows a lasting change within a few requests.

    It times only requests that do not overlap, so an outage prolongs one sample at most, and it
    uses the shorter of the last two samples. In case outages follow each other, a sample can at
    most double the estimate.

    >>> latency = LatencyEstimator(max_first_s=1.0)
    >>> latency.observe(0.0, 0.25), latency.observe(1.0, 9.0), latency.observe(2.0, 9.0)
    (True, True, False)
    >>> latency.smoothed_s
    0.25
    >>> latency.observe(10.0, 12.0), latency.smoothed_s
    (True, 0.5)
    """

    __slots__ = ("_always_plausible_s", "_last_s", "_sampled_at")

    def __init__(self, max_first_s: float) -> None:
        """`max_first_s` limits the first sample, which has no predecessor."""
        super().__init__()
        self._last_s = max_first_s
        self._always_plausible_s = max_first_s / 3
        self._sampled_at = -math.inf

    def observe(self, sent_at: float, now: float) -> bool:
        """The answer to a request has arrived; returns whether it was timed."""
        if sent_at < self._sampled_at:
            return False
        # Most requests pass here, and a comparison is several times faster than `min` or `max`.
        sample_s, self._last_s = self._last_s, now - sent_at
        if self._last_s < _MIN_SAMPLE_S:
            self._last_s = _MIN_SAMPLE_S
        if self._last_s < sample_s:
            sample_s = self._last_s
        if sample_s > self._always_plausible_s and self.smoothed_s:
            sample_s = min(sample_s, max(2 * self.smoothed_s, self._always_plausible_s))
        self._sampled_at = sent_at + _MIN_INTERVAL_S
        if self._sampled_at < now:
            self._sampled_at = now
        if not self.smoothed_s / _JUMP < sample_s < self.smoothed_s * _JUMP:
            self.smoothed_s = 0.0  # start over: the mean would lag for dozens of requests
        self.add(sample_s)
        return True

    def expire(self, before: float) -> None:
        """Drop the estimate if its last sample is from before this time."""
        if self._sampled_at < before:
            self.smoothed_s = self.deviation_s = 0.0
