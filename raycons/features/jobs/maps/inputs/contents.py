"""Gives a new unit the result of an earlier one whose files have the same bytes.

This is `raycons.files(..., compare="content")`. A touched or renamed file gets a new unit as usual,
so a unit never changes its input. The result is copied before that unit may run. A unit's files are
read once: its digest is stored after the copy, and an interrupted start repeats both.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from itertools import batched
from typing import Any

from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import ResultRecord, UnitResult
from raycons.features.jobs.maps.provenance import CodeVersion, Provenance
from raycons.features.jobs.maps.storage.input_records import Content
from raycons.features.jobs.maps.storage.records import BatchRecords

ContentOf = Callable[[Any], Content | None]  # blocks; None: a file has changed since its listing

FILES_AT_ONCE = 64
RESULTS_AT_ONCE = 64  # in one transaction


async def digest_new_units(
    known: Mapping[int, Content], inputs: Mapping[int, Any], content_of: ContentOf
) -> dict[int, Content]:
    """Read the files of those inputs, given by unit, whose content is not known."""
    units = [unit for unit in inputs if unit not in known]
    found: dict[int, Content] = {}
    for some in batched(units, FILES_AT_ONCE, strict=False):
        contents = await asyncio.gather(*(asyncio.to_thread(content_of, inputs[n]) for n in some))
        found |= {unit: each for unit, each in zip(some, contents, strict=True) if each}
    return found


async def copy_results(
    records: BatchRecords,
    known: Mapping[int, Content],
    new: Mapping[int, Content],
    only_code: CodeVersion | None,
) -> int:
    """Store a result for each `new` unit whose content has one, and return how many got one."""
    provenance, pages = await Provenance.read(records), await records.results.pages()
    versions = {page: provenance.versions_in(page) for page in pages}
    sources: dict[object, tuple[int, CodeVersion]] = {}
    wanted = dict(new)
    for unit, content in sorted({**known, **new}.items()):  # the latest one wins
        page, offset = divmod(unit, PAGE)
        if page in pages and pages[page].recorded >> offset & 1:
            wanted.pop(unit, None)
            code = versions[page](unit)
            if not pages[page].failed >> offset & 1 and (not only_code or only_code.matches(code)):
                sources |= dict.fromkeys(_likenesses(content), (unit, code))
    copier = _Copier(records, provenance)
    for unit, content in sorted(wanted.items()):
        if source := next(filter(None, map(sources.get, _likenesses(content))), None):
            await copier.add(unit, *source)
    await copier.flush()
    return copier.count


def _likenesses(content: Content) -> Iterator[object]:
    """Among files with the same bytes, prefer the same path, and then the same name."""
    yield content
    yield content.digest, content.path.rpartition(b"/")[2]
    yield content.digest


class _Copier:
    """Stores copies in groups of one page and one version of the code."""

    def __init__(self, records: BatchRecords, provenance: Provenance) -> None:
        self.count = 0
        self._records, self._provenance = records, provenance
        self._record = ResultRecord(0, [])  # the last one read
        self._group: tuple[int, CodeVersion] | None = None
        self._results: dict[int, UnitResult] = {}  # by offset in the page

    async def add(self, unit: int, source: int, code: CodeVersion) -> None:
        records = self._records
        if not 0 <= source - self._record.first < len(self._record.results):
            if (record := await records.results.record_with(source)) is None:
                return  # another program has just removed it
            self._record = record
        result = self._record.results[source - self._record.first]
        is_full = sum(len(each.data) for each in self._results.values()) >= records.record_bytes
        if is_full or len(self._results) == RESULTS_AT_ONCE or self._group != (unit // PAGE, code):
            await self.flush()
        # A large result gets its own parts, because a redo deletes those of the original.
        data = await records.pack(await records.unpack(result.data))
        self._group, self._results[unit % PAGE] = (unit // PAGE, code), result._replace(data=data)

    async def flush(self) -> None:
        if self._group is not None:
            self.count += await self._provenance.store_copies(*self._group, self._results)
        self._group, self._results = None, {}
