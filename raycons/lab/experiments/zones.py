"""Checks puts of unique values, and gets, without a search (Gibbons and Korach, 1997).

A general checker needs exponential time for many concurrent operations on one key. Here each get
names its put, so the operations with one value are adjacent in any linearization. They cover the
zone from their first return to their last call. The history is linearizable unless a get precedes
its put, or two values must each come before the other.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from raycons.util.grouping import group_by
from raycons.verify.history import Operation


class _Zone(NamedTuple):
    first_return: float
    last_call: float
    operations: list[Operation]  # the put, and those with these two times


def find_conflict(history: Iterable[Operation]) -> list[Operation]:
    """A few operations that no order explains; none if the history is linearizable."""
    groups = group_by(history, lambda it: (it.key, it.value if it.op == "put" else it.out))
    zones: dict[str, list[_Zone]] = defaultdict(list)
    for (key, value), group in groups.items():
        first, last = min(group, key=_returned), max(group, key=lambda each: each.call)
        puts = [each for each in group if each.op == "put"]
        if value is None:  # the key is absent from the start
            zones[key].append(_Zone(-math.inf, last.call, [last]))
        elif not puts or _returned(first) < puts[0].call:
            return [first, *puts]
        else:
            decisive = list(dict.fromkeys([*puts, first, last]))
            zones[key].append(_Zone(_returned(first), last.call, decisive))
    return next(filter(None, map(_find_overlap, zones.values())), [])


def _called_later(a: _Zone, b: _Zone) -> _Zone:
    return a if a.last_call >= b.last_call else b


def _find_overlap(zones: list[_Zone]) -> list[Operation]:
    zones.sort(key=lambda zone: zone.first_return)
    returns = [zone.first_return for zone in zones]
    latest = list(accumulate(zones, _called_later))
    for place, zone in enumerate(zones):
        preceding = bisect_left(returns, zone.last_call, hi=place)
        if preceding and latest[preceding - 1].last_call > zone.first_return:
            return latest[preceding - 1].operations + zone.operations
    return []


def _returned(operation: Operation) -> float:
    return math.inf if operation.returned is None else operation.returned
