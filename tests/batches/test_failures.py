"""Failed units are listed, and run again when the user wants it; no other unit does."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest

from raycons.batches import failures as module
from raycons.batches.core.bitmaps import range_bitmap
from raycons.batches.core.done_bitmap import DoneBitmap
from raycons.batches.core.outages import Outage
from raycons.batches.failures import clear_failures, list_failures, retry_failures
from raycons.batches.pauses import pause
from raycons.batches.reading import OrderedReader
from raycons.batches.running.scheduler import BatchScheduler
from raycons.batches.storage.catalogue import BatchCatalog
from raycons.batches.storage.records import BatchRecords
from raycons.batches.storage.selection import UnitSelection
from raycons.client.blocking import BlockingClient
from raycons.client.shell import AsyncClient
from tests.batches.in_memory import create_batch, in_memory_client, results, run_all
from tests.batches.test_scheduler import Killed, Threads, units_of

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
    return await retry_failures(BatchCatalog(client), BatchRecords(client, id), ALL)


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


@pytest.mark.parametrize("cause", ["none", "restore", "storage", "service"])
def test_a_retry_without_failures_forgets_successes_only_after_a_service_outage(cause: str) -> None:
    outage = Outage(0.0, "OSError", is_storage=cause == "storage", is_too_long=True)
    paused = {"none": "", "restore": "it was restored"}.get(cause, outage.reason_to_pause)

    async def forgets(client: AsyncClient) -> bool:
        records = BatchRecords(client, id)
        _, before = await records.read_spec()
        await pause(client, id, before, paused)
        assert await retry(client, id) == 0
        _, after = await records.read_spec()
        return after.generation != before.generation

    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(TOTAL))
        assert client.run(forgets) == (cause == "service")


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
