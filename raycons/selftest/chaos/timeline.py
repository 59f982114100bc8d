"""The times of acknowledged writes, and the failover times that follow from them.

    began     the time just before the fault is injected
    injected  the time when it is in effect (the signal is sent, or the member has confirmed)
    answer    the first acknowledgement of a write that was sent at or after `injected`

    failover = answer - began

Writes sent before `injected` do not count, because the old leader may have answered them.
(`raycons.lab.bench.availability.failover` measures the same with its own writer.)
"""

from array import array
from bisect import bisect_left
from itertools import pairwise


class Timeline:
    """Acknowledged writes in the order of their answers; all times are seconds of one clock."""

    def __init__(self) -> None:
        self._issued = array("d")
        self._answered = array("d")

    def __len__(self) -> int:
        return len(self._answered)

    def acknowledged(self, issued: float, answered: float) -> None:
        """Add a write, whose answer is later than all others."""
        self._issued.append(issued)
        self._answered.append(answered)

    def failover_s(self, began: float, injected: float) -> float | None:
        """The time from `began` to the first answer to a write sent after `injected`, if any."""
        for place in range(bisect_left(self._answered, injected), len(self._answered)):
            if self._issued[place] >= injected:
                return self._answered[place] - began
        return None

    def silence_s(self, begin: float, end: float) -> float:
        """The longest time between `begin` and `end` without an acknowledged write.

        >>> timeline = Timeline()
        >>> for at in (1.0, 2.0, 5.0):
        ...     timeline.acknowledged(at - 0.1, at)
        >>> timeline.silence_s(0.0, 6.0), timeline.silence_s(3.0, 4.5)
        (3.0, 1.5)
        """
        first = bisect_left(self._answered, begin)
        last = bisect_left(self._answered, end)
        return max(b - a for a, b in pairwise([begin, *self._answered[first:last], end]))

    def per_second(self, begin: float, end: float) -> tuple[int, ...]:
        """The acknowledged writes in each second since `begin`; the last second may be incomplete.

        >>> timeline = Timeline()
        >>> for at in (10.1, 10.9, 12.5):
        ...     timeline.acknowledged(at, at)
        >>> timeline.per_second(10.0, 12.6)
        (2, 0, 1)
        """
        counts = [0] * (int(end - begin) + 1)
        for answered in self._answered:
            if begin <= answered <= end:
                counts[int(answered - begin)] += 1
        return tuple(counts)
