"""How many units had ended at which time of a batch's life, in a bounded number of points."""

from itertools import pairwise
from typing import NamedTuple

import msgspec

MAX_POINTS = 120


class Point(NamedTuple):
    """The sums up to a moment. A unit that `retry` has run again counts again."""

    ran_ms: int  # without the times in which the batch was stopped or finished
    done: int
    failed: int


class Timeline(msgspec.Struct, frozen=True, array_like=True):
    """Points that are at least `step_ms` apart, and the latest one.

    >>> Timeline().after(2.0, done=10, failed=0).after(4.0, done=4, failed=2).rates()
    [(2.0, 5.0, 0.0), (6.0, 1.0, 0.5)]
    """

    points: tuple[Point, ...] = (Point(0, 0, 0),)
    step_ms: int = 1500  # doubles whenever there are too many points

    def after(self, seconds: float, *, done: int, failed: int) -> Timeline:
        """The timeline after so many more units have ended, in so many more seconds."""
        points, step_ms, last = self.points, self.step_ms, self.points[-1]
        if len(points) > 1 and last.ran_ms - points[-2].ran_ms < step_ms:
            points = points[:-1]
        if len(points) > MAX_POINTS:
            points, step_ms = points[::2], 2 * step_ms
        ran_ms = last.ran_ms + max(1, round(1000 * seconds))
        return Timeline((*points, Point(ran_ms, last.done + done, last.failed + failed)), step_ms)

    def rates(self) -> list[tuple[float, float, float]]:
        """The end of each step in seconds, and the units a second that were done, and failed."""
        found = []
        for before, now in pairwise(self.points):
            seconds = (now.ran_ms - before.ran_ms) / 1000
            done, failed = now.done - before.done, now.failed - before.failed
            found.append((now.ran_ms / 1000, done / seconds, failed / seconds))
        return found
