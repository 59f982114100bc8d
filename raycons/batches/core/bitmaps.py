"""Sets of the units of one page, as the bits of an integer.

A set of 1,000 units has 125 bytes, and set operations are those of integers:

    missing = units & ~recorded
"""

from __future__ import annotations

from collections.abc import Iterator

PAGE = 1000  # units; part of the format of stored batches


def span(first: int, end: int) -> int:
    """The units from `first` to before `end`.

    >>> bin(span(2, 5))
    '0b11100'
    """
    return (1 << end) - (1 << first)


def spans(units: int) -> Iterator[tuple[int, int]]:
    """The longest spans that make up a set, each with its first unit and the one after its last.

    >>> list(spans(0b11100010))
    [(1, 2), (5, 8)]
    """
    end = 0
    while units:
        gap = (units & -units).bit_length() - 1
        units >>= gap
        length = (~units & (units + 1)).bit_length() - 1
        units >>= length
        yield end + gap, end + gap + length
        end += gap + length


def lowest(units: int, count: int) -> int:
    """The first `count` units of a set, or all if it has fewer.

    >>> bin(lowest(0b11100010, 2))
    '0b100010'
    """
    found = 0
    for first, end in spans(units):
        if end - first >= count:
            return found | span(first, first + count)
        found |= span(first, end)
        count -= end - first
    return found
