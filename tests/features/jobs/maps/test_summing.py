"""The counts of a batch are exact, and reading them takes no work for its finished pages."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.features.jobs.maps import summing
from raycons.features.jobs.maps.core import summary as core
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, range_bitmap
from raycons.features.jobs.maps.core.execution import StoreResults
from raycons.features.jobs.maps.core.runs import RunningCall, RunStatus
from raycons.features.jobs.maps.core.summary import PageSummary
from raycons.features.jobs.maps.errors import first_errors
from raycons.features.jobs.maps.failures import retry_failures
from raycons.features.jobs.maps.handle import AsyncJob, ResultOptions
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.storage.records import BatchRecords, inline_value
from raycons.features.jobs.maps.storage.selection import UnitSelection, encode
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.summing import Summarizer
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client
from tests.features.jobs.maps.test_scheduler import Threads
from tests.work import counted_calls

FULL = range_bitmap(0, PAGE)
SPEC = BatchSpec("large", 1)


async def set_page(records: BatchRecords, page: int, bitmap: DoneBitmap) -> None:
    await records.results.store(page, await records.results.page(page), StoreResults(bitmap, []))


def with_pages(count: int, story: Callable[[AsyncClient, BatchRecords], Awaitable[Any]]) -> Any:
    """Each page has one failure. Page 2 lacks a result, as with a straggler."""

    async def run(client: AsyncClient) -> Any:
        records = BatchRecords(client, id)
        for page in range(count):
            await set_page(records, page, DoneBitmap(FULL >> (page == 2), 1))
        await Summarizer(records).update(SPEC, UnitSelection([(0, count * PAGE)]), now=0.0)
        return await story(client, records)

    with in_memory_client() as client:
        id = create_batch(client, "large", abs, [0])
        return client.run(run)


@pytest.mark.slow
def test_the_work_of_reading_the_progress_does_not_grow_with_the_units() -> None:
    def calls_for(pages: int) -> int:
        async def story(client: AsyncClient, records: BatchRecords) -> int:
            with counted_calls() as calls:  # the members run in this thread, too
                progress = await progress_of(records, UnitSelection([(0, pages * PAGE)]))
            assert (progress.done, progress.failed) == (pages * PAGE - pages - 1, pages)
            return calls.count

        return with_pages(pages, story)

    assert 1.1 * min(calls_for(25), calls_for(25)) > calls_for(1000)  # the first fills caches


def test_a_summary_that_is_old_or_of_other_units_changes_no_count() -> None:
    async def story(client: AsyncClient, records: BatchRecords) -> None:
        async def counts(*chains: tuple[int, int]) -> tuple[int, int]:
            found = await summing.count_results(records, UnitSelection(chains))
            return found.recorded, found.failed

        await set_page(records, 2, DoneBitmap(FULL, 1))
        await set_page(records, 30, DoneBitmap(0b11))
        assert await counts((0, 31_000)) == await counts((7, 30_993), (0, 7)) == (30_002, 30)
        assert await counts((1, 30_999)) == (30_001, 29)
        assert await counts((0, 25_000)) == (25_000, 25)
        for change in ({"retried": 9}, {"retried": 0, "redone": 9}):
            await BatchRecords(client, records.id).update_spec(
                lambda spec, change=change: msgspec.structs.replace(spec, **change)
            )
            await set_page(records, 0, DoneBitmap(FULL - 1))
            assert await counts((0, 31_000)) == (30_001, 29)

    with_pages(30, story)


def test_a_scheduler_sums_its_pages_also_after_a_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(summing, "MIN_UNITS", PAGE)
    selection, spec = UnitSelection([(0, 2001)]), BatchSpec("inverses", 2001)

    async def story(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        scheduler = BatchScheduler(client, id, spec, executor)
        task, basis = asyncio.create_task(scheduler.run()), b""
        for _ in range(2):
            summary = records.results.summary
            while (found := await summary()).recorded < 2000 or found.basis == basis:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            basis = found.basis
            assert (await summing.count_results(records, selection)).summary.failed == 1
            (error,) = await first_errors(records, selection, 10)
            assert error.number == 1500
            assert await retry_failures(records, selection) == 1
            scheduler.update((await records.read_spec())[1])
        task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "inverses", lambda n: 1 / n, range(-1500, 501), per_key=PAGE)
        executor = Threads(client, id, lambda: None)
        client.run(lambda client: asyncio.wait_for(story(client), 60))


def test_a_listing_of_running_units_can_leave_out_long_inputs() -> None:
    async def story(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        await records.runs.put_status(1, RunStatus(0, calls=[RunningCall([0, 1], 0.0)]))
        batch = AsyncJob[int](client, "prod", id, BatchSpec("a", 2), ResultOptions())
        assert [each.input for each in await batch.running(load=bool)] == [True, False]
        assert [len(each.input) for each in await batch.running()] == [1, 300_000]

    with in_memory_client() as client:
        id = create_batch(client, "a", len, [b"x", bytes(300_000)])
        client.run(story)


def test_handles_share_the_selection_of_a_batch_while_one_holds_it() -> None:
    async def story(client: AsyncClient) -> None:
        spec = BatchSpec("a", 2, is_keyed=True, selection=inline_value(encode([1, 0])))
        other = msgspec.structs.replace(spec, selection=inline_value(encode([0, 1])))
        held = await BatchRecords(client, "id").shared_selection(spec)
        assert await BatchRecords(client, "id").shared_selection(spec) is held
        assert (await BatchRecords(client, "id").shared_selection(other)).position(1) == 1

    with in_memory_client() as client:
        client.run(story)


@pytest.mark.slow
@given(st.lists(st.sets(st.integers(0, 20)), max_size=6))
def test_each_page_is_either_summed_once_or_left_to_the_reader(rounds: list[set[int]]) -> None:
    def is_left(page: int) -> bool:
        return page >= summary.end or any(first <= page < end for first, end in summary.gaps)

    summary, finished = PageSummary(), set[int]()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(core, "MAX_GAPS", 3)
        for pages in rounds:
            finished |= pages
            summary = summary.adding({n: DoneBitmap(1, 1) for n in finished if is_left(n)})
            summed = [page for page in range(21) if not is_left(page)]
            assert summary.failed == summary.recorded == len(summed)
            assert {*summed} <= finished and len(summary.gaps) <= 3
