"""Figures over time, and elections. The dashboard keeps them in memory while pages are open."""

from collections import OrderedDict, deque
from collections.abc import Hashable, Iterable

from msgspec.structs import replace

from raycons.dashboard.documents import Election, Series

SPAN_S = 300.0
RATE_STEPS = 5  # readings for one rate: workers store their results in bursts
MAX_POINTS = 400  # of a series
MAX_SERIES = 500
MAX_ELECTIONS = 12


class History:
    """The last minutes of some series. Those that have had no point for longest are dropped."""

    def __init__(self) -> None:
        self._series: OrderedDict[Hashable, deque[tuple[float, float]]] = OrderedDict()
        self._totals: dict[Hashable, tuple[Hashable, deque[tuple[float, int]]]] = {}
        self._elections: dict[int, tuple[float, Election]] = {}  # by term, with their times

    def add(self, name: Hashable, now: float, value: float) -> None:
        self._series.setdefault(name, deque(maxlen=MAX_POINTS)).append((now, value))
        self._series.move_to_end(name)
        if len(self._series) > MAX_SERIES:
            self._totals.pop(self._series.popitem(last=False)[0], None)

    def count(
        self, name: Hashable, now: float, total: int, source: Hashable = None, *, steps: int = 1
    ) -> None:
        """Add the rate of a counter over its last `steps` readings.

        The totals of different sources cannot be compared.

        >>> history = History()
        >>> for now, total, leader in (0, 5, 1), (2, 25, 1), (3, 900, 2), (4, 930, 2):
        ...     history.count("done", now, total, leader)
        >>> history.series("done", now=4)
        [(-2, 10.0), (0, 30.0)]
        """
        before, totals = self._totals.get(name, (source, deque(maxlen=steps)))
        if before != source or (totals and totals[-1][1] > total):
            totals.clear()
        if totals and totals[-1][0] < now:
            self.add(name, now, (total - totals[0][1]) / (now - totals[0][0]))
        totals.append((now, total))
        self._totals[name] = source, totals

    def series(self, name: Hashable, now: float) -> Series:
        """The points of the last `SPAN_S`."""
        points = self._series.get(name, ())
        return [(round(at - now, 1), round(y, 3)) for at, y in points if now - at <= SPAN_S]

    def elections(
        self, reported: Iterable[Election], reported_at: float, now: float
    ) -> list[Election]:
        """The latest elections, with those that only a process which has ended had reported."""
        self._elections |= {each.term: (reported_at - each.ago_s, each) for each in reported}
        latest = sorted(self._elections.values(), key=lambda each: -each[0])[:MAX_ELECTIONS]
        self._elections = {each.term: (at, each) for at, each in latest}
        return [replace(each, ago_s=now - at) for at, each in latest]
