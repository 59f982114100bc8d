"""A time scale that is slower when more happens.

An election takes milliseconds, within a trace of seconds. So the times around faults and changes of
role get most of the width of a picture, and most of the duration of the animation. The axis shows
this.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from raycons.charts.events import Event, Kind

FAULTS = (Kind.CRASHED, Kind.RESTARTED, Kind.CUT, Kind.HEALED, Kind.LINK, Kind.DISK)
EVENTFUL = frozenset((Kind.ROLE, Kind.CHOSEN, *FAULTS))
EVENTFUL_SHARE = 0.65  # the share of the width for eventful times
MERGE_GAP_S = 0.04  # events this close to each other are combined
MARGIN_S = 0.002  # before and after an eventful time, or else half a round trip


class ScaleSegment(NamedTuple):
    """A time with a constant scale."""

    begin_s: float
    end_s: float
    begin: float  # its position, from 0 to 1
    end: float
    slow: bool


class TimeScale:
    """Converts seconds to positions from 0 to 1."""

    def __init__(self, stretches: Sequence[ScaleSegment]) -> None:
        self.stretches = stretches
        self._begins = [stretch.begin_s for stretch in stretches]

    def position(self, at_s: float) -> float:
        """The position of a time.

        >>> make_time_scale([], begin_s=1.0, end_s=3.0).position(1.5)
        0.25
        """
        one = self.stretches[max(0, bisect_right(self._begins, at_s) - 1)]
        share = (at_s - one.begin_s) / (one.end_s - one.begin_s)
        return one.begin + min(1.0, max(0.0, share)) * (one.end - one.begin)

    def is_slow(self, at_s: float) -> bool:
        """Whether a time is eventful."""
        return self.stretches[max(0, bisect_right(self._begins, at_s) - 1)].slow


def percent(place: float) -> str:
    """A horizontal position from 0 to 1, as a coordinate."""
    return f"{100 * place:.3f}%"


def make_time_scale(events: Sequence[Event], begin_s: float, end_s: float) -> TimeScale:
    """The time scale for the events between two times.

    If there are no roles, as in single-decree Paxos, every message counts as an event.
    """
    has_roles = any(event.kind is Kind.ROLE for event in events)
    times_s = [
        event.at_s
        for event in events
        if not has_roles or (event.kind in EVENTFUL and event.at_s > begin_s)
    ]
    moments = _eventful_intervals(times_s, begin_s, end_s, _round_trip_s(events))
    slow_s = sum(end - begin for begin, end in moments)
    calm_s = end_s - begin_s - slow_s
    if not moments or slow_s > calm_s:
        return TimeScale([ScaleSegment(begin_s, end_s, 0.0, 1.0, slow=False)])
    edges = [begin_s, *(edge for moment in moments for edge in moment), end_s]
    stretches: list[ScaleSegment] = []
    place = 0.0
    for number, (begin, end) in enumerate(pairwise(edges)):
        slow = number % 2 == 1
        room = EVENTFUL_SHARE / slow_s if slow else (1 - EVENTFUL_SHARE) / calm_s
        if end > begin:
            after = place + room * (end - begin)
            stretches.append(ScaleSegment(begin, end, place, after, slow))
            place = after
    return TimeScale(stretches)


def _round_trip_s(events: Sequence[Event]) -> float:
    """Roughly that of the longest link. Slower messages have waited, as for a paused member."""
    sent_s = {event.message: event.at_s for event in events if event.kind is Kind.SENT}
    received = (e for e in events if e.kind is Kind.RECEIVED and e.message in sent_s)
    delays_s = sorted(event.at_s - sent_s[event.message] for event in received) or [0.0]
    return 2.2 * delays_s[len(delays_s) * 3 // 4]


def _eventful_intervals(
    times_s: Sequence[float], begin_s: float, end_s: float, round_trip_s: float
) -> list[tuple[float, float]]:
    moments: list[tuple[float, float]] = []
    margin_s = max(MARGIN_S, round_trip_s / 2)
    for at_s in sorted(times_s):
        begin, end = max(begin_s, at_s - margin_s), min(end_s, at_s + margin_s)
        if moments and begin - moments[-1][1] < MERGE_GAP_S:
            moments[-1] = moments[-1][0], end
        else:
            moments.append((begin, end))
    return moments
