"""Many deadlines with one timer: items that are due at about the same time share a bucket.

A client with 100,000 operations in progress needs one timer, for the earliest bucket. Adding and
discarding cost one dictionary operation each. Deadlines expire up to one grain late, never early.
"""

import heapq
import math

NEVER = math.inf


class DeadlineBuckets[T]:
    """Items with deadlines, in buckets of `grain_s` seconds.

    >>> due = DeadlineBuckets[str](0.01)
    >>> bucket = due.add("tea", 1.003)
    >>> due.expired(1.005), due.expired(1.02)
    ([], ['tea'])
    """

    def __init__(self, grain_s: float) -> None:
        self._per_second = 1.0 / grain_s
        self._buckets: dict[int, dict[T, None]] = {}
        self._order: list[int] = []  # a heap of the buckets' numbers

    def add(self, thing: T, due: float) -> dict[T, None]:
        """Add `thing`, which is due at `due`; pop it from the returned bucket to discard it."""
        number = int(due * self._per_second) + 1
        if number in self._buckets:
            bucket = self._buckets[number]
            bucket[thing] = None
        else:
            bucket = self._buckets[number] = {thing: None}
            heapq.heappush(self._order, number)
        return bucket

    def expired(self, now: float) -> list[T]:
        """Remove and return everything that is due by `now`, earliest bucket first."""
        expired: list[T] = []
        while self._order and self._order[0] <= now * self._per_second:
            bucket = self._buckets.pop(heapq.heappop(self._order))
            expired.extend(bucket)
            bucket.clear()  # its things still refer to it
        return expired

    def next(self) -> float:
        """The earliest deadline; `NEVER` if there is none."""
        while self._order:
            number = self._order[0]
            if self._buckets[number]:
                return number / self._per_second
            del self._buckets[heapq.heappop(self._order)]
        return NEVER
