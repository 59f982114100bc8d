"""When the leader of a quiet group writes an entry only to record the replicated time.

The next leader counts on from the time of the last entry. Without these checkpoints, a time to live
or a delay would begin again with each leader, and might never end.

A new leader writes its first checkpoint after a second, and doubles the interval up to a maximum.
So time also passes in a group whose leaders change more often than that.
"""

MIN_INTERVAL_US = 1_000_000
MAX_INTERVAL_US = 10_000_000


class TimeCheckpoints:
    """The schedule of checkpoints. Only the leader uses it, so it is not replicated."""

    def __init__(self) -> None:
        self._leader_since_us: int | None = -MAX_INTERVAL_US  # None: since the next `is_due`

    def leader_changed(self) -> None:
        """Begin again with the shortest interval."""
        self._leader_since_us = None

    def is_due(self, recorded_us: int, time_us: int) -> bool:
        """Whether to write one at `time_us`, if the last entry has the time `recorded_us`."""
        if self._leader_since_us is None:
            self._leader_since_us = time_us
        led_us = recorded_us - self._leader_since_us
        return time_us - recorded_us >= min(max(led_us, MIN_INTERVAL_US), MAX_INTERVAL_US)
