"""Sets of rows, as sorted ranges of their positions in a shard that neither overlap nor touch."""

from bisect import bisect_right
from collections.abc import Iterable

Range = tuple[int, int]  # the first position, and the one after the last
Ranges = tuple[Range, ...]

EVERYTHING: Ranges = ((0, 1 << 62),)


def merged(ranges: Iterable[Range]) -> Ranges:
    """The union.

    >>> merged([(5, 7), (0, 2), (2, 3)])
    ((0, 3), (5, 7))
    """
    found: list[Range] = []
    for first, end in sorted(ranges):
        if found and first <= found[-1][1]:
            found[-1] = found[-1][0], max(end, found[-1][1])
        else:
            found.append((first, end))
    return (*found,)


def singles(positions: Iterable[int]) -> Ranges:
    """The set of these positions."""
    return merged((at, at + 1) for at in positions)


def size(ranges: Iterable[Range]) -> int:
    """The number of rows."""
    return sum(end - first for first, end in ranges)


def within(ranges: Ranges, first: int, end: int) -> Ranges:
    """The rows from `first` to before `end`.

    >>> within(((0, 3), (5, 9), (12, 13)), 2, 6)
    ((2, 3), (5, 6))
    """
    at, found = bisect_right(ranges, first, key=lambda each: each[1]), []
    while at < len(ranges) and ranges[at][0] < end:
        found.append((max(first, ranges[at][0]), min(end, ranges[at][1])))
        at += 1
    return (*found,)


def without(ranges: Ranges, others: Ranges) -> Ranges:
    """The difference.

    >>> without(((0, 10),), ((0, 3), (5, 7)))
    ((3, 5), (7, 10))
    """
    found = []
    for first, end in ranges:
        at = first
        for start, stop in (*within(others, first, end), (end, end)):
            if at < start:
                found.append((at, start))
            at = stop
    return (*found,)
