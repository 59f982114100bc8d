"""The sums of a batch's finished pages, so that a reader of the progress skips these pages.

A page is finished when all its selected units have a result. It then changes only if results are
removed, and `raycons.features.jobs.maps.summing` has the rule for that.
"""

from bisect import bisect_right
from collections.abc import Mapping

import msgspec

from raycons.features.jobs.maps.core.bitmaps import DoneBitmap
from raycons.features.jobs.maps.core.error_index import GroupSums, PageErrors

MAX_GAPS = 64  # a reader sends a request for each


class PageSummary(msgspec.Struct, frozen=True):
    """Sums over the pages before `end`, apart from those in `gaps`.

    >>> summary = PageSummary().adding({0: DoneBitmap(0b111, 0b010), 3: DoneBitmap(0b11)})
    >>> summary.recorded, summary.failed, summary.gaps, summary.end
    (5, 1, ((1, 3),), 4)
    """

    end: int = 0
    gaps: tuple[tuple[int, int], ...] = ()  # the first page of each, and the one after its last
    recorded: int = 0  # units
    failed: int = 0
    basis: bytes = b""  # a digest of what the sums depend on
    groups: GroupSums | None = None  # of the failures; earlier releases have stored none

    def adding(
        self, finished: Mapping[int, DoneBitmap], errors: Mapping[int, PageErrors] | None = None
    ) -> PageSummary:
        """The summary with these further pages, as far as they leave at most `MAX_GAPS` gaps."""
        end, gaps, added = self.end, [*self.gaps], dict[int, DoneBitmap]()
        for page in sorted(finished):
            if page >= end:
                at, replaced, parts = len(gaps), 0, [(end, page)]
            else:
                at, replaced = bisect_right(gaps, page, key=lambda gap: gap[0]) - 1, 1
                parts = [(gaps[at][0], page), (page + 1, gaps[at][1])]
            parts = [(first, stop) for first, stop in parts if first < stop]
            if len(gaps) - replaced + len(parts) <= MAX_GAPS:
                gaps[at : at + replaced] = parts
                end, added[page] = max(end, page + 1), finished[page]
        return PageSummary(
            end,
            tuple(gaps),
            self.recorded + sum(each.recorded.bit_count() for each in added.values()),
            self.failed + sum(each.failed.bit_count() for each in added.values()),
            groups=(self.groups or GroupSums()).adding(
                {page: each for page, each in (errors or {}).items() if page in added}
            ),
        )
