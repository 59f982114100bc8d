"""Failed units are listed, and run again when the user wants it; no other unit does."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from raycons.features.jobs.maps import failures as module
from raycons.features.jobs.maps.core.bitmaps import DoneBitmap, range_bitmap
from raycons.features.jobs.maps.failures import (
    clear_failures,
    list_failures,
    retry_failures,
    retry_some,
)
from raycons.features.jobs.maps.reading import OrderedReader
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import (
    create_batch,
    in_memory_client,
    results,
    run_all,
    serialized_function,
)
from tests.features.jobs.maps.test_scheduler import Killed, Threads, units_of

ran: Counter[int] = Counter()  # a global, so that the pickled function counts here
bad: set[int] = set()
TOTAL = 1010
ALL = UnitSelection([(0, TOTAL)])


def count(number: int) -> int:
    """A unit."""
    ran[number] += 1
    if number in bad:
        raise ValueError(number)
    return number


async def retry(client: AsyncClient, id: str) -> int:
    return await retry_failures(BatchRecords(client, id), ALL)


def failed(client: BlockingClient, id: str) -> list[int]:
    found = client.run(lambda client: list_failures(BatchRecords(client, id), ALL))
    return [each.position for each in found]


def test_failed_units_run_again_and_no_others() -> None:
    ran.clear()
    bad.clear()
    bad.update({0, 7, 8, 500, 999, 1000, 1009})
    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(TOTAL))
        run_all(client, id, TOTAL)
        assert failed(client, id) == sorted(bad)
        assert [client.run(lambda client: retry(client, id)) for _ in range(2)] == [len(bad), 0]
        pages = client.run(lambda client: BatchRecords(client, id).results.pages())
        assert pages[1] == DoneBitmap(range_bitmap(1, 9))
        again = {*bad}
        bad.intersection_update({7, 1009})
        run_all(client, id, TOTAL)
        assert failed(client, id) == [7, 1009]
        assert [unit for unit, result in enumerate(results(client, id)) if result != unit] == [
            7,
            1009,
        ]
    assert {number for number, times in ran.items() if times == 2} == again
    assert len(ran) == TOTAL


def ask(number: int) -> int:
    raise ConnectionError if number % 2 else ValueError


def test_the_next_map_retries_only_transient_failures() -> None:
    async def start(client: AsyncClient) -> str:
        starting = BatchStarter(client, spec, code)
        await starting.begin()
        for number in range(4):
            starting.add(number)
        await starting.end()
        await starting.close()
        return starting.id

    code = serialized_function(ask, spec := BatchSpec("ask", 0))
    with in_memory_client() as client:
        run_all(client, id := client.run(start), 4)
        client.run(start)
        page = client.run(lambda client: BatchRecords(client, id).results.page(0))
        client.run(start)
        _, stored = client.run(lambda client: BatchRecords(client, id).read_spec())
    assert (page.bitmap, stored.retried_below) == ((0b101, 0b101), 4)


@pytest.mark.parametrize(("units", "below"), [(None, 4), (0b1010, 4), (0b0101, 0)])
def test_retried_transient_failures_count_as_a_rerun(units: int | None, below: int) -> None:
    """Otherwise, scattered 403s would become a streak, and pause each later run."""
    with in_memory_client() as client:
        run_all(client, id := create_batch(client, "ask", ask, range(4)), 4)
        call = retry_some if units else retry_failures
        chosen = {0: units} if units else UnitSelection([(0, 4)])
        client.run(lambda client: call(BatchRecords(client, id), chosen))
        _, stored = client.run(lambda client: BatchRecords(client, id).read_spec())
    assert stored.retried_below == below


def test_a_second_retry_extends_the_rerun_of_the_first() -> None:
    async def retry_each(client: AsyncClient) -> BatchSpec:
        records = BatchRecords(client, id)
        for unit in (1, 3):
            await retry_some(records, {0: 1 << unit})
        return (await records.read_spec())[1]

    with in_memory_client() as client:
        run_all(client, id := create_batch(client, "ask", ask, range(4)), 4)
        assert client.run(retry_each).retried_below == 4


def test_failures_are_those_of_the_present_inputs() -> None:
    bad.clear()
    bad.update({1, 3})
    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(5))
        run_all(client, id, 5)
        found = client.run(
            lambda client: list_failures(BatchRecords(client, id), UnitSelection([(3, 2), (0, 1)]))
        )
        assert [(each.position, each.unit) for each in found] == [(0, 3)]


def test_a_late_release_changes_nothing() -> None:
    """Another program released the unit, which ran and failed again in the meantime."""
    bad.clear()
    bad.add(3)
    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(5))
        run_all(client, id, 5)
        until = client.run(lambda client: BatchRecords(client, id).revision())
        assert client.run(lambda client: retry(client, id)) == 1
        run_all(client, id, 5)
        client.run(lambda client: clear_failures(BatchRecords(client, id), until))
        assert [repr(each) for each in results(client, id)] == ["0", "1", "2", "ValueError(3)", "4"]


@pytest.mark.slow
@pytest.mark.parametrize("released", [0, 1, 2])
def test_a_retry_that_was_killed_goes_on(released: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its program died after it had released the failures of so many records."""
    left, original = released, module._remove_from_record

    async def release(*arguments: Any) -> None:
        nonlocal left
        if not left:
            raise Killed
        left -= 1
        await original(*arguments)

    async def conduct(client: AsyncClient) -> None:
        records = BatchRecords(client, id)
        _, spec = await records.read_spec()
        task = asyncio.create_task(BatchScheduler(client, id, spec, executor).run())
        async with asyncio.timeout(20):
            while await list_failures(records, ALL):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            await units_of(OrderedReader(records, spec))
        task.cancel()

    ran.clear()
    bad.clear()
    bad.update({1, 500, 1001, 1005})
    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(TOTAL))
        run_all(client, id, TOTAL)
        bad.clear()
        with monkeypatch.context() as patch:
            patch.setattr(module, "_remove_from_record", release)
            with pytest.raises(Killed):
                client.run(lambda client: retry(client, id))
        executor = Threads(client, id, lambda: None)
        client.run(conduct)
        assert results(client, id) == [*range(TOTAL)]
    assert sum(ran.values()) == TOTAL + 4
