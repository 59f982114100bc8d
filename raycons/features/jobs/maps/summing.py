"""Counts the results of a batch with work that does not grow with its size.

The scheduler stores a `PageSummary`, and a reader adds the pages that it lacks. So the counts are
exact, however old the summary is.

Each release changes `retried` or `redone` in the spec before it removes a result, and a scheduler
finishes the removal before it sums. So a summary holds while the spec has the same two numbers, and
the same units are selected in its pages. Otherwise the reader reads all pages.
"""

import asyncio
import hashlib
import math
from typing import NamedTuple

import msgspec

from raycons.errors import RayconsError
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap
from raycons.features.jobs.maps.core.summary import PageSummary
from raycons.features.jobs.maps.storage.indexing import errors_by_page
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec

MIN_UNITS = 20 * PAGE  # fewer pages cost less than another request
EVERY_S = 2.0


class ResultCounts(NamedTuple):
    """The results of the selected units, and the spec after they were read."""

    summary: PageSummary
    pages: dict[int, DoneBitmap]  # those that the summary lacks
    spec: BatchSpec

    @property
    def recorded(self) -> int:
        """The units with a result, which may be a failure."""
        return self.summary.recorded + sum(p.recorded.bit_count() for p in self.pages.values())

    @property
    def failed(self) -> int:
        return self.summary.failed + sum(each.failed.bit_count() for each in self.pages.values())


async def count_results(
    records: BatchRecords, selection: UnitSelection, *, with_groups: bool = False
) -> ResultCounts:
    """Count the results of the selected units; raises JobDeleted.

    `with_groups`: the summary must have the groups of its failures.
    """
    summary = await records.results.summary() if selection.total >= MIN_UNITS else PageSummary()
    if with_groups and summary.failed and summary.groups is None:
        summary = PageSummary()
    while True:
        pages = await _other_pages(records, selection, summary)
        _, spec = await records.read_spec()  # last: the pages of a deleted batch look empty
        if not summary.end or summary.basis == _basis(spec, selection, summary.end):
            return ResultCounts(summary, pages, spec)
        summary = PageSummary()


class Summarizer:
    """Keeps the stored summary of a batch up to date, for its scheduler."""

    def __init__(self, records: BatchRecords) -> None:
        self._records = records
        self._stored = PageSummary()
        self._due_at = -math.inf

    async def update(self, spec: BatchSpec, selection: UnitSelection, now: float) -> None:
        """Sum the pages that have finished. The removals that `spec` asks for must have ended."""
        if selection.total < MIN_UNITS:
            return
        self._due_at, before = now + EVERY_S, self._stored
        if before.basis != _basis(spec, selection, before.end):
            before = PageSummary()
        last = (selection.spans[-1][1] - 1) // PAGE  # further inputs may join it
        try:
            pages = await _other_pages(self._records, selection, before)
            finished = {
                n: p for n, p in pages.items() if n < last and p.recorded == selection.units_in(n)
            }
            summary = before.adding(finished, await errors_by_page(self._records, finished))
            summary = msgspec.structs.replace(summary, basis=_basis(spec, selection, summary.end))
            if summary != self._stored:
                await self._records.results.put_summary(summary)
                self._stored = summary
        except RayconsError:  # until the next update, readers read more pages
            pass

    async def update_if_due(self, spec: BatchSpec, selection: UnitSelection, now: float) -> None:
        """As `update`, unless that was done lately."""
        if now >= self._due_at:
            await self.update(spec, selection, now)


async def _other_pages(
    records: BatchRecords, selection: UnitSelection, summary: PageSummary
) -> dict[int, DoneBitmap]:
    """The selected units of the pages that the summary lacks."""
    parts = await asyncio.gather(
        *(records.results.pages(*gap) for gap in summary.gaps), records.results.pages(summary.end)
    )
    return {
        page: each.within(selection.units_in(page)) for part in parts for page, each in part.items()
    }


def _basis(spec: BatchSpec, selection: UnitSelection, end_page: int) -> bytes:
    end = end_page * PAGE
    spans = [(first, min(stop, end)) for first, stop in selection.spans if first < end]
    data = msgspec.msgpack.encode((spec.retried, spec.redone, spans))
    return hashlib.blake2b(data, digest_size=16).digest()
