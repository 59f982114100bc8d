"""Which failed units are in which group of errors: for one page, and summed over many."""

from collections.abc import Mapping

import msgspec

from raycons.features.jobs.maps.core.bitmaps import from_bytes, offsets_of, to_bytes
from raycons.util.error_groups import OTHER, counted_in

MAX_GROUPS = 50  # in the sums, and as many wider ones; see `counted_in`

PageErrors = dict[str, int]  # the set of a page's units for the id of each group; see `bitmaps`


def within(errors: PageErrors, units: int) -> PageErrors:
    """The part for this set of units."""
    return {id: each & units for id, each in errors.items() if each & units}


def overlaid(errors: PageErrors, newer: PageErrors) -> PageErrors:
    """The groups after further failures. A unit that has failed again leaves its former group.

    >>> overlaid({"a": 0b011, "b": 0b100}, {"a": 0b100, "c": 0b001})
    {'a': 6, 'c': 1}
    """
    kept = within(errors, ~sum(newer.values()))
    return kept | {id: units | kept.get(id, 0) for id, units in newer.items()}


class GroupSum(msgspec.Struct, frozen=True, array_like=True):
    """One group in several pages."""

    count: int = 0
    pages: bytes = b""  # the set of those with such a unit; see `bitmaps.to_bytes`


class GroupSums(msgspec.Struct, frozen=True, array_like=True):
    """The groups of several pages. Each count is exact, whatever the number of groups.

    >>> sums = GroupSums().adding({0: {"a": 0b11}, 7: {"a": 0b1, "b": 0b10}})
    >>> sums.counts(), sums.pages("b"), sums.pages(None)
    ({'a': 3, 'b': 1}, [7], [0, 7])
    """

    groups: dict[str, GroupSum] = {}

    def adding(self, pages: Mapping[int, PageErrors]) -> GroupSums:
        """The sums with these further pages."""
        groups = {id: (each.count, from_bytes(each.pages)) for id, each in self.groups.items()}
        for page, errors in sorted(pages.items()):
            for own, units in sorted(errors.items(), key=lambda each: -each[1].bit_count()):
                id = counted_in(own, groups, MAX_GROUPS)
                count, found_in = groups.get(id, (0, 0))
                groups[id] = count + units.bit_count(), found_in | 1 << page
        return GroupSums({id: GroupSum(n, to_bytes(at)) for id, (n, at) in groups.items()})

    def counts(self) -> dict[str, int]:
        """The number of units in each group, the largest first."""
        counts = {id: each.count for id, each in self.groups.items()}
        return dict(sorted(counts.items(), key=lambda each: -each[1]))

    def pages(self, id: str | None) -> list[int]:
        """The pages that may have units of a group, or of any group, in order."""
        found = 0
        for each in self.groups if id is None else [self._counting(id)]:
            found |= from_bytes(self.groups.get(each, GroupSum()).pages)
        return offsets_of(found)

    def members(self, errors: PageErrors, id: str) -> int:
        """The set of a page's units that are in a group."""
        if id.startswith(OTHER):
            return sum(units for each, units in errors.items() if self._counting(each) == id)
        return errors.get(id, 0)

    def _counting(self, id: str) -> str:
        """The narrowest of these groups that has the errors with this id."""
        return counted_in(id, self.groups, limit=0)
