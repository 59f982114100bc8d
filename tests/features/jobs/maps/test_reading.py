"""Readers get the result of each input once, however the results were stored."""

import asyncio
from typing import Any

import msgspec
import pytest

from raycons.errors import JobCancelled, JobDeleted
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import UnitResult, store_effect_for
from raycons.features.jobs.maps.failures import clear_failures
from raycons.features.jobs.maps.liveness import LivenessCheck
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection, encode
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client
from tests.features.jobs.maps.test_scheduler import square, units_of

TEN = BatchSpec("squares", 10)


async def store(records: BatchRecords, first: int, end: int, *failed: int) -> None:
    """Store the results of some units together."""
    page = first // PAGE
    state = await records.results.page(page)
    results = {unit % PAGE: UnitResult(b"=", unit in failed) for unit in range(first, end)}
    change = store_effect_for(page, state.bitmap, results)
    assert (await records.results.store(page, state, change))[0]


def test_each_record_is_fetched_once_although_workers_leave_gaps(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fetched: list[int] = []
    read = AsyncKv.range

    async def counted(*arguments: Any, **options: Any) -> Any:
        found = await read(*arguments, **options)
        fetched.extend(int(each.key[-12:]) for each in found if b"/out/" in each.key)
        return found

    async def scenario(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        reader = OrderedReader(records, BatchSpec("squares", PAGE + 6))
        for first, end in ((0, 2), (4, PAGE), (PAGE, PAGE + 2), (PAGE + 4, PAGE + 6)):
            await store(records, first, end)
        assert len(await reader.next()) == 2
        await store(records, 2, 4)
        assert len(await reader.next()) == PAGE
        await store(records, PAGE + 2, PAGE + 4)
        assert len(await reader.next()) == 4

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(10))
        monkeypatch.setattr(AsyncKv, "range", counted)
        client.run(scenario)
    assert fetched == [0, 2, 4, PAGE, PAGE + 2, PAGE + 4]


def test_a_reader_goes_on_in_the_middle_of_a_record() -> None:
    """Failed units have run again, together with the next one that the reader waits for."""

    async def scenario(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        await store(records, 0, 6, 4, 5)
        readings = [OrderedReader(records, TEN), AsCompletedReader(records, TEN)]
        for reading in readings:
            assert [unit for unit, _ in await reading.next()] == [*range(6)]
        waiting = [asyncio.create_task(units_of(each)) for each in readings]
        await asyncio.sleep(0.02)
        await clear_failures(records, await records.revision())
        await store(records, 4, 8)
        await store(records, 8, 10)
        async with asyncio.timeout(10):
            assert [await each for each in waiting] == [[6, 7, 8, 9]] * 2

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(10))
        client.run(scenario)


def test_any_selection_is_read_in_its_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.reading.KEPT_BYTES", 2)
    units = [7, 8, 2, 0, 9, 3, 4]

    async def scenario(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        for first, end in ((3, 5), (0, 3), (5, 10)):
            await store(records, first, end)
        selected = BatchSpec("squares", 7, is_keyed=True, selection=b"=" + encode(units))
        assert await units_of(OrderedReader(records, selected)) == units
        assert sorted(await units_of(AsCompletedReader(records, selected))) == sorted(units)

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(10))
        client.run(scenario)


def test_the_liveness_check_fails_for_a_cancelled_or_deleted_batch() -> None:
    async def scenario(client: AsyncClient) -> None:
        batches, records = BatchCatalog(client), BatchRecords(client, id)
        liveness = LivenessCheck(records, UnitSelection([(0, 10)]))
        await liveness.check()
        await records.update_spec(lambda now: msgspec.structs.replace(now, is_cancelled=True))
        with pytest.raises(JobCancelled):
            await liveness.check()
        await store(records, 0, 10)
        await liveness.check()  # all results are there
        await batches.delete("squares", id)
        with pytest.raises(JobDeleted):
            await liveness.check()

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(10))
        client.run(scenario)
