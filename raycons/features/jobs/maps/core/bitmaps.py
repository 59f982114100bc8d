"""Bitmaps: sets of the units of one page, as the bits of an integer.

A set of 1,000 units has 125 bytes, and set operations are those of integers:

    missing = units & ~recorded
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

PAGE = 1000  # units; part of the format of stored batches


def range_bitmap(first: int, end: int) -> int:
    """The units from `first` to before `end`.

    >>> bin(range_bitmap(2, 5))
    '0b11100'
    """
    return (1 << end) - (1 << first)


def bitmap_ranges(units: int) -> Iterator[tuple[int, int]]:
    """The longest spans that make up a set, each with its first unit and the one after its last.

    >>> list(bitmap_ranges(0b11100010))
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


def lowest_bits(units: int, count: int) -> int:
    """The first `count` units of a set, or all if it has fewer.

    >>> bin(lowest_bits(0b11100010, 2))
    '0b100010'
    """
    found = 0
    for first, end in bitmap_ranges(units):
        if end - first >= count:
            return found | range_bitmap(first, first + count)
        found |= range_bitmap(first, end)
        count -= end - first
    return found


def offsets_of(units: int) -> list[int]:
    """The units of a set, in ascending order.

    >>> offsets_of(0b11100010), bin(bitmap_of([1, 5]))
    ([1, 5, 6, 7], '0b100010')
    """
    return [offset for first, end in bitmap_ranges(units) for offset in range(first, end)]


def bitmap_of(offsets: Iterable[int]) -> int:
    """The set of these units, which all differ."""
    return sum(1 << offset for offset in offsets)


def bitmaps_by_page(units: Iterable[int]) -> dict[int, int]:
    """The sets of these units of a batch, by page."""
    found: defaultdict[int, int] = defaultdict(int)
    for unit in units:
        found[unit // PAGE] |= 1 << unit % PAGE
    return found


def to_bytes(units: int) -> bytes:
    """The stored form of a set: msgpack has no integers of more than 64 bits."""
    return units.to_bytes((units.bit_length() + 7) // 8, "little")


def from_bytes(data: bytes) -> int:
    """The inverse of `to_bytes`."""
    return int.from_bytes(data, "little")


class DoneBitmap(NamedTuple):
    """The units of a page with a result.

    A worker stores results and the new done bitmap of their page in one transaction, which the
    store refuses if another worker has changed the done bitmap since. So a unit has one result,
    even if several workers have run it, and the results of two records never overlap.
    """

    recorded: int = 0
    failed: int = 0  # the part of `recorded` whose result is a failure

    def within(self, units: int) -> DoneBitmap:
        """The part for this set of units."""
        return DoneBitmap(self.recorded & units, self.failed & units)

    def encode(self) -> bytes:
        """The stored form.

        >>> DoneBitmap.decode(DoneBitmap(0b111, 0b10).encode())
        DoneBitmap(recorded=7, failed=2)
        """
        return msgspec.msgpack.encode([*map(to_bytes, self)])

    @classmethod
    def decode(cls, data: bytes) -> DoneBitmap:
        """The done bitmap with this stored form. Fields that a later release adds are ignored."""
        recorded, failed, *_ = msgspec.msgpack.decode(data, type=list[bytes])
        return cls(from_bytes(recorded), from_bytes(failed))
