"""Measures how much CPU a member's event loop wants."""

from collections.abc import Callable

from raycons.runtime.system.own import runnable_s

INTERVAL_S = 0.1


class LoadMeter:
    """The share of the time in which this thread ran, or waited for a core."""

    def __init__(self, now: float, runnable_s: Callable[[], float] = runnable_s) -> None:
        self._runnable_s = runnable_s
        self._last = now, runnable_s()
        self.due_at = now + INTERVAL_S

    def measure(self, now: float) -> float:
        """The load since the last call, from 0 to 1; call it at `due_at` or later."""
        (since, before_s), total_s = self._last, self._runnable_s()
        self._last, self.due_at = (now, total_s), now + INTERVAL_S
        return min(max((total_s - before_s) / (now - since), 0.0), 1.0)
