"""Finds the group of each failed unit's error, without reading the failures themselves.

Workers store that with the failures. The first reader of a page that an earlier release has filled
reads its records instead, and stores the index for all later ones.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress

from raycons.errors import RayconsError
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap
from raycons.features.jobs.maps.core.error_index import PageErrors, within
from raycons.features.jobs.maps.core.execution import ResultRecord
from raycons.features.jobs.maps.storage.outcomes import failure_text
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.util.error_groups import group_id


async def errors_by_page(
    records: BatchRecords, pages: Mapping[int, DoneBitmap]
) -> dict[int, PageErrors]:
    """The groups of the units that these done bitmaps show as failed."""
    found = await records.errors.of_pages([page for page, each in pages.items() if each.failed])
    for page, errors in found.items():
        is_whole = not pages[page].failed & ~sum(errors.values())
        found[page] = within(
            errors if is_whole else await _index(records, page), pages[page].failed
        )
    return found


async def errors_in(records: BatchRecords, results: Iterable[ResultRecord]) -> PageErrors:
    """The groups of the failures in some records of one page."""
    errors: defaultdict[str, int] = defaultdict(int)
    for record in results:
        for offset, result in enumerate(record.results, record.first % PAGE):
            if result.failed:
                error, _ = failure_text(await records.unpack(result.data))
                errors[group_id(error)] |= 1 << offset
    return dict(errors)


async def _index(records: BatchRecords, page: int) -> PageErrors:
    revision, _ = await records.results.page(page)
    errors = await errors_in(records, [each async for _, each in records.results.records_of(page)])
    with suppress(RayconsError):  # the disks are full, for example; the next reader tries again
        await records.errors.put(page, revision, errors)
    return errors
