"""A node's clock: it never goes back, counts suspensions, and runs at its own rate."""

# A timer fires a little after its deadline, as on a real host. Without this, a rounding error could
# let it fire just before the deadline, and then be set for the same moment again.
TIMER_LATENESS_S = 0.00005


class Clock:
    """Converts virtual time to a node's time, and back.

    >>> clock = Clock(offset_s=100.0, rate=1.01)
    >>> clock.read(10.0)
    110.1
    """

    __slots__ = ("_offset_s", "_rate", "jumped_s")

    def __init__(self, offset_s: float, rate: float) -> None:
        self._offset_s = offset_s
        self._rate = rate
        self.jumped_s = 0.0  # the sum of all jumps

    def read(self, now: float) -> float:
        """The node's time at virtual second `now`."""
        return self._offset_s + self._rate * now

    def virtual_time_of(self, deadline: float) -> float:
        """The virtual second at which a timer set for `deadline` on this clock fires."""
        return (deadline - self._offset_s) / self._rate + TIMER_LATENESS_S

    def set_rate(self, rate: float, now: float) -> None:
        """Run at another rate from virtual second `now` on."""
        self._offset_s = self.read(now) - rate * now
        self._rate = rate

    def jump(self, forward_s: float) -> None:
        """Jump ahead, as a clock does after its host was suspended; it never goes back."""
        if forward_s < 0:
            raise ValueError(f"a monotonic clock does not go back (by {-forward_s} s)")
        self._offset_s += forward_s
        self.jumped_s += forward_s
