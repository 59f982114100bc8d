"""The units that a list of inputs selects, in its order.

A batch with keys keeps every unit that it has had: its input never changes, so its result is always
the right one. The present list selects the units of its inputs. So a shorter list, another order or
a changed input moves no result, and an input that comes back has its result at once.
"""

from array import array
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping
from functools import cached_property

import msgspec

from raycons.features.jobs.maps.core.bitmaps import PAGE, bitmap_ranges, range_bitmap

MAX_SEARCHED = 32  # chains, for the units of one page


class UnitSelection:
    """Some units of a batch, each once."""

    def __init__(self, chains: Iterable[tuple[int, int]]) -> None:
        """Select chains of consecutive units, given by their first unit and their length."""
        self._chains = [*chains]
        self.total = sum(length for _, length in self._chains)

    @cached_property
    def pages(self) -> defaultdict[int, int]:
        """The sets of the units, by page."""
        pages: defaultdict[int, int] = defaultdict(int)
        for first, length in self._chains:
            for page in range(first // PAGE, (first + length - 1) // PAGE + 1):
                start = max(first - page * PAGE, 0)
                pages[page] |= range_bitmap(start, min(first + length - page * PAGE, PAGE))
        return pages

    @cached_property
    def spans(self) -> list[tuple[int, int]]:
        """The longest spans of units, in order, each with its first and the one after its last.

        >>> UnitSelection([(7, 3), (2, 1), (5, 2)]).spans
        [(2, 3), (5, 10)]
        """
        spans: list[tuple[int, int]] = []
        for first, length in sorted(self._chains):
            begin = spans.pop()[0] if spans and spans[-1][1] == first else first
            spans.append((begin, first + length))
        return spans

    def units_in(self, page: int) -> int:
        """The set of one page. Unlike `pages`, it takes no work for each page of a long chain."""
        if len(self._chains) > MAX_SEARCHED:
            return self.pages.get(page, 0)
        begin = page * PAGE
        return sum(
            range_bitmap(max(first - begin, 0), min(end - begin, PAGE))
            for first, end in self.spans
            if first < begin + PAGE and end > begin
        )

    def __contains__(self, unit: int) -> bool:
        return bool(self.units_in(unit // PAGE) >> unit % PAGE & 1)

    @cached_property
    def units(self) -> array[int]:
        """The units, in the order of the inputs."""
        units = array("Q")
        for first, length in self._chains:
            units.extend(range(first, first + length))
        return units

    @classmethod
    def decode(cls, data: bytes) -> UnitSelection:
        """The selection with this stored form.

        >>> UnitSelection.decode(encode([7, 8, 9, 2])).units.tolist()
        [7, 8, 9, 2]
        """
        return cls(msgspec.msgpack.decode(data, type=list[tuple[int, int]]))

    def position(self, unit: int) -> int:
        """The position of a selected unit in the list of inputs.

        >>> UnitSelection([(7, 3), (2, 1)]).position(2)
        3
        """
        before = 0
        for first, length in self._chains:
            if first <= unit < first + length:
                break
            before += length
        return before + unit - first

    def unit_at(self, position: int) -> int | None:
        """The unit of the input at this position; None: the list is shorter.

        >>> [UnitSelection([(7, 3), (2, 1)]).unit_at(position) for position in (1, 3, 4)]
        [8, 2, None]
        """
        for first, length in self._chains:
            if 0 <= position < length:
                return first + position
            position -= length
        return None

    def runs_in(self, pages: Container[int], start: int) -> Iterator[tuple[int, int, int]]:
        """Consecutive units of one of these pages, in the order of the inputs from `start` on.

        Each comes as the position of the first unit, that unit, and the one after the last.

        >>> [*UnitSelection([(1998, 4), (5, 2), (1000, 1)]).runs_in({1}, start=1)]
        [(1, 1999, 2000), (6, 1000, 1001)]
        """
        before = 0
        for first, length in self._chains:
            unit, end = first + max(start - before, 0), first + length
            while unit < end:
                stop = min(unit - unit % PAGE + PAGE, end)
                if unit // PAGE in pages:
                    yield before + unit - first, unit, stop
                unit = stop
            before += length

    def joined(self, other: UnitSelection) -> UnitSelection:
        """These units, and after them those that only the other selection has."""
        added = [
            (page * PAGE + first, end - first)
            for page, units in sorted(other.without(self.pages).items())
            for first, end in bitmap_ranges(units)
        ]
        return UnitSelection([*self._chains, *added]) if added else self

    def without(self, recorded: Mapping[int, int]) -> dict[int, int]:
        """The sets of the selected units that are not in these sets."""
        found = {page: units & ~recorded.get(page, 0) for page, units in self.pages.items()}
        return {page: units for page, units in found.items() if units}


def encode(units: Iterable[int]) -> bytes:
    """The stored form of a selection."""
    return msgspec.msgpack.encode([*_consecutive_ranges(units)])


def encode_first(count: int) -> bytes:
    """The stored form of the first units.

    >>> [encode_first(count) == encode(range(count)) for count in (0, 3)]
    [True, True]
    """
    return msgspec.msgpack.encode([(0, count)] if count else [])


def _consecutive_ranges(units: Iterable[int]) -> Iterator[tuple[int, int]]:
    first = length = 0
    for unit in units:
        if unit != first + length:
            if length:
                yield first, length
            first, length = unit, 0
        length += 1
    if length:
        yield first, length
