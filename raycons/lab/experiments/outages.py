"""Finds the periods in which clients waited, and nothing succeeded.

A write waits until any client's write succeeds. A client that is stuck in a read sends no write, so
reads count, too: they wait until anything succeeds that needs at least as much from the cluster.
Each location has its own usual latency, so that distance is not mistaken for an outage. Nor is a
slow period: a wait must also be long compared with the operations around it.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from itertools import pairwise, product
from statistics import median

import numpy as np

from raycons.lab.experiments.calls import Call, Period
from raycons.lab.experiments.workload import RETRY_PAUSE_S
from raycons.util.grouping import group_by

FACTOR = 3  # times the usual latency; the first write of a key takes two in CASPaxos
MIN_SAMPLES = 3
LOCAL_READ, QUORUM_READ, WRITE = RANKS = range(3)


@dataclass
class OutageDetector:
    """Analyzes the calls of one experiment."""

    calls: Sequence[Call]  # in the order of their start
    locations: Sequence[str | None]  # of each client
    _: KW_ONLY
    now: float  # the end of the experiment so far
    idle: Sequence[Period]  # when the clients rested, in order. Nobody waits then.
    steps_s: Sequence[float]  # the times at which faults were injected or healed, in order
    expected_s: float  # the usual latency, if too few operations have succeeded to measure it
    floor_s: float  # shorter waits are noise

    def __post_init__(self) -> None:
        self._first_step_s = min(self.steps_s, default=math.inf)
        self._by_location = group_by(self.calls, lambda call: self.locations[call.client])

    def outages(self, min_s: float | None = None) -> list[Period]:
        """The outages that lasted `min_s`, or else much longer than a write usually takes."""
        answered = sorted((self._end_s(call), _rank(call)) for call in self.calls if call.ok)
        successes = [[at_s for at_s, each in answered if each >= rank] for rank in RANKS]
        groups = [(calls, self._threshold_s(calls)) for calls in self._by_location.values()]
        quick_writes = {
            call.end_s
            for calls, limit_s in groups
            for call in calls
            if call.ok and call.is_write and self._latency_s(call) < limit_s
        }
        found: list[Period] = []
        anywhere = self._in_a_row(self.calls)  # a stranded client waits at the others' pace
        for (calls, limit_s), rank in product(groups, RANKS):
            limit_s = limit_s if min_s is None else min_s
            series = (anywhere, self._in_a_row(calls)) if min_s is None else ()
            waits = _merge(self._wait(call, successes) for call in calls if _rank(call) == rank)
            for gap in _split(_without(waits, self.idle), successes[rank]):
                # One client can be stuck while the others are served, but happen to be reading.
                reads = successes[QUORUM_READ] if gap[1] in quick_writes else ()
                long = ((a, b) for a, b in _split([gap], reads) if b - a >= limit_s)
                found += [one for one in long if not any(_is_steady(one, it) for it in series)]
        return _merge(found)

    def _in_a_row(self, calls: Sequence[Call]) -> list[Period]:
        """Successful operations that do not overlap, and so did not wait for the same outage.

        Those that span a step are left out, or repeated faults would pass for a steady latency.
        """
        series: list[Period] = []
        for call in sorted(_typical(calls), key=self._end_s):
            steps = {bisect_left(self.steps_s, at) for at in (call.start_s, self._end_s(call))}
            if len(steps) == 1 and (not series or call.start_s >= series[-1][1]):
                series.append((call.start_s, self._end_s(call)))
        return series

    def stuck(self) -> list[Call]:
        """The unfinished calls that are caught in an outage, even if only of their own client."""
        return [call for calls in self._by_location.values() for call in self._stuck(calls)]

    def backlog(self) -> Iterator[Call]:
        """The unfinished calls of an open loop, in the locations where they are piling up."""
        for calls in self._by_location.values():
            pending = [call for call in calls if call.end_s is None]
            if len(pending) > len({call.client for call in pending}):
                done = _typical(calls)[: 2 * MIN_SAMPLES]
                # Under overload, only the first operations do not wait in a queue.
                usual_s = median(map(self._latency_s, done)) if done else self.expected_s
                is_slow = self._latency_s(pending[0]) > max(self.floor_s, FACTOR * usual_s)
                if is_slow and self._falls_behind(calls, pending[0]):
                    yield from pending

    def _falls_behind(self, calls: Sequence[Call], oldest: Call) -> bool:
        """Whether the number of calls in flight keeps growing, or only failures limit it."""
        if any(call.error and self._end_s(call) > oldest.start_s for call in calls):
            return True
        # A step can move that number to a new level, which takes about one latency.
        settled_s = oldest.start_s - self._latency_s(oldest)
        since_s = max((at_s for at_s in self.steps_s if at_s < settled_s), default=-math.inf)
        ends_s = sorted(call.end_s for call in calls if call.end_s is not None)
        in_flight = [
            begun - bisect_right(ends_s, call.start_s)
            for begun, call in enumerate(calls)
            if call.start_s >= since_s
        ]
        return _keeps_growing(in_flight)

    def _stuck(self, calls: Sequence[Call]) -> Iterator[Call]:
        limit_s, done = self._threshold_s(calls), _typical(calls)
        is_silent = self.now - max(map(self._end_s, done), default=0.0) > limit_s
        if not (is_silent and self._first_step_s < self.now):
            # With contention or on a busy host, single operations are slow without any fault.
            slowest_s = max(map(self._latency_s, self._undisturbed(done)), default=0.0)
            limit_s = max(limit_s, FACTOR * slowest_s)
        for own in group_by(calls, lambda call: call.client).values():
            pending = [call for call in own if call.end_s is None]
            last = next((call for call in reversed(own) if call.end_s is not None), None)
            waited_s = max(map(self._latency_s, pending), default=0.0)
            is_late = waited_s > limit_s and waited_s > FACTOR * self._current_latency_s(own)
            if is_late or (is_silent and last is not None and not last.ok):
                yield from pending

    def _current_latency_s(self, calls: Sequence[Call]) -> float:
        """The best of a client's last few operations in a row: a slow cluster is not down."""
        recent: list[Call] = []
        for call in reversed(_typical(calls)):
            if not recent or self._end_s(call) <= recent[-1].start_s:
                recent.append(call)
            if len(recent) == MIN_SAMPLES:
                return min(map(self._latency_s, recent))
        return 0.0

    def lead_s(self, starts_s: Iterable[float]) -> Iterator[float]:
        """How long before its cause each outage can start, with the interrupted operation."""
        usual_s = max(map(self._threshold_s, self._by_location.values()), default=self.floor_s)
        series = self._in_a_row(self.calls)
        for start_s in starts_s:
            place = bisect_right(series, start_s, key=lambda each: each[1])
            recent = series[place - MIN_SAMPLES : place] if place >= MIN_SAMPLES else []
            yield max(usual_s, FACTOR * min((b - a for a, b in recent), default=0.0))

    def _threshold_s(self, calls: Sequence[Call]) -> float:
        done = _typical(calls)
        latencies_s = sorted(map(self._latency_s, done))
        if len(before := self._undisturbed(done)) >= MIN_SAMPLES:
            usual_s = median(map(self._latency_s, before))
        elif len(done) >= MIN_SAMPLES:
            usual_s = min(latencies_s[len(done) // 10], 2 * self.expected_s)  # all may have waited
        else:
            usual_s = self.expected_s
        return max(self.floor_s, FACTOR * usual_s)

    def _undisturbed(self, calls: Sequence[Call]) -> list[Call]:
        return [call for call in calls if self._end_s(call) <= self._first_step_s]

    def _wait(self, call: Call, successes: Sequence[Sequence[float]]) -> Period:
        """A client that gives up is still waiting, until its next try after the next success."""
        end_s = self._end_s(call)
        if call.error is not None:
            times = successes[min(_rank(call), QUORUM_READ)]
            place = bisect_left(times, end_s)
            end_s = times[place] + 2 * RETRY_PAUSE_S if place < len(times) else self.now
            if (place := bisect_left(own := successes[_rank(call)], self._end_s(call))) < len(own):
                end_s = min(end_s, own[place])
        return call.start_s, min(end_s, self.now)

    def _end_s(self, call: Call) -> float:
        return self.now if call.end_s is None else call.end_s

    def _latency_s(self, call: Call) -> float:
        return self._end_s(call) - call.start_s


def _rank(call: Call) -> int:
    if call.is_write:
        return WRITE
    return QUORUM_READ if call.read_level == "linearizable" else LOCAL_READ


def _typical(calls: Sequence[Call]) -> list[Call]:
    """The successful writes, or else the successful reads that need a quorum."""
    writes = [call for call in calls if call.ok and call.is_write]
    return writes or [call for call in calls if call.ok and _rank(call) == QUORUM_READ]


def _is_steady(wait: Period, series: Sequence[Period]) -> bool:
    """Whether a few operations in a row, next to this wait, all took about as long.

    >>> series = [(0, 1), (1, 5), (5, 9), (9, 13), (13, 17), (17, 40)]
    >>> _is_steady((1, 5), series), _is_steady((17, 40), series)
    (True, False)
    """
    start_s, end_s = wait
    before = bisect_right(series, start_s, key=lambda each: each[1])
    after = bisect_left(series, end_s, key=lambda each: each[0])
    around = [*series[max(0, before - MIN_SAMPLES) : before], *series[after : after + MIN_SAMPLES]]
    alike = [FACTOR * (b - a) > end_s - start_s for a, b in around]
    return any(all(alike[n - MIN_SAMPLES : n]) for n in range(MIN_SAMPLES, len(alike) + 1))


def _keeps_growing(counts: Sequence[int]) -> bool:
    """Whether they rise through the last three quarters, by more than their scatter.

    >>> _keeps_growing(range(20)), _keeps_growing([1] * 15 + [9] * 5)
    (True, False)
    """
    if len(counts) < 4:
        return False
    second, third, last = (np.percentile(it, (25, 50, 75)) for it in np.array_split(counts, 4)[1:])
    return bool(second[1] < third[1] < last[1] and last[0] > second[2] + 1)


def _merge(periods: Iterable[Period]) -> list[Period]:
    """Join the periods that overlap.

    >>> _merge([(0, 2), (1, 3), (3, 4)])
    [(0, 3), (3, 4)]
    """
    merged: list[Period] = []
    for start, end in sorted(periods):
        if merged and start < merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged


def _without(periods: Iterable[Period], holes: Sequence[Period]) -> Iterator[Period]:
    """The parts of the periods outside the holes, which are in order.

    >>> list(_without([(0, 5), (6, 8)], [(1, 2), (7, 8)]))
    [(0, 1), (2, 5), (6, 7)]
    """
    edges = [at_s for hole in holes for at_s in hole]
    return (part for part in _split(periods, edges) if bisect_right(edges, part[0]) % 2 == 0)


def _split(periods: Iterable[Period], times: Sequence[float]) -> Iterator[Period]:
    for start, end in periods:
        inside = times[bisect_right(times, start) : bisect_left(times, end)]
        yield from pairwise([start, *inside, end])
