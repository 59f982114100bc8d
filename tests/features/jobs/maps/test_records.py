"""Batches in the key-value store: what is stored, when, and that it goes at once."""

import asyncio
from functools import partial
from typing import Any
from unittest.mock import ANY

import pytest

from raycons.errors import JobDeleted, NoRoom
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap
from raycons.features.jobs.maps.core.execution import ResultRecord, StoreResults, UnitResult
from raycons.features.jobs.maps.running import monitor
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.keys import DATA, ROOT
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.result_records import ResultRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import (
    Killed,
    create_batch,
    in_memory_client,
    results,
    run_all,
)


def square(number: int) -> int:
    """A unit."""
    return number * number


ran: list[int] = []  # a global, so that the pickled function changes this one


def count(number: int) -> int:
    """A unit that is counted."""
    ran.append(number)
    return number


ended: list[int] = []  # likewise


def end_once(number: int) -> int:
    """A unit whose worker is terminated by Ray, which raises this."""
    if number == 2 and not ended:
        ended.append(number)
        raise Killed
    return number


def test_a_batch_runs_and_is_read_back() -> None:
    with in_memory_client() as client:
        total = PAGE + 50
        id = create_batch(client, "squares", square, range(total), per_key=300)
        assert results(client, id) == []
        run_all(client, id, total)
        assert results(client, id) == [square(n) for n in range(total)]
        found = client.run(lambda client: BatchCatalog(client).find("squares"))
        assert found == (id, BatchSpec("squares", total, function=ANY))


def test_a_unit_that_raises_is_recorded_with_its_traceback() -> None:
    tried: list[int] = []

    def halve(number: int) -> float:
        tried.append(number)
        if number % 2:
            raise ValueError(f"{number} is odd")
        return number / 2

    with in_memory_client() as client:
        id = create_batch(client, "halves", halve, range(4), attempts=2)
        run_all(client, id, 4)
        zero, one, two, _ = results(client, id)
        assert (zero, two) == (0.0, 1.0)
        assert repr(one) == "ValueError('1 is odd')"
        assert "in halve" in str(one.__cause__)


def test_the_end_of_a_worker_is_no_failure_of_its_unit() -> None:
    with in_memory_client() as client:
        id = create_batch(client, "ends", end_once, range(4))
        with pytest.raises(SystemExit):
            run_all(client, id, 4)
        run_all(client, id, 4)
        assert results(client, id) == [0, 1, 2, 3]


def test_answers_wait_for_room_on_the_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    refusals, original = [1, 2, 3], ResultRecords.store

    async def store(self: BatchRecords, *change: Any) -> Any:
        if refusals:
            refusals.pop()
            raise NoRoom("the disks are full")
        return await original(self, *change)

    monkeypatch.setattr(ResultRecords, "store", store)
    monkeypatch.setattr(monitor, "DISK_FULL_RETRY_S", 0.0)
    ran.clear()
    with in_memory_client() as client:
        id = create_batch(client, "counts", count, range(3))
        run_all(client, id, 3)
        assert results(client, id) == [0, 1, 2]
    assert refusals == []
    assert ran == [0, 1, 2]


def test_values_over_the_limit_are_stored_in_parts() -> None:
    def double(text: bytes) -> bytes:
        return text * 2

    with in_memory_client(max_value_bytes=1000) as client:
        texts = [b"short", b"x" * 3000, b"y" * 999]
        id = create_batch(client, "long", double, texts)
        run_all(client, id, 3)
        assert results(client, id) == [text * 2 for text in texts]


@pytest.mark.slow
def test_records_stay_within_the_limit_for_values() -> None:
    with in_memory_client(max_value_bytes=1000) as client:
        id = create_batch(client, "squares", square, range(2000), per_key=50)
        run_all(client, id, 2000)
        assert results(client, id) == [square(n) for n in range(2000)]


def test_values_share_the_definition_of_their_class() -> None:
    class Page:  # no other process can import it, like the classes of a notebook
        def __init__(self, number: int) -> None:
            self.number = number

    def turned(page: Page) -> Page:
        return Page(-page.number)

    async def stored_bytes(client: AsyncClient) -> int:
        found = AsyncKv(client, "bytes").scan(DATA + id.encode() + b"/")
        return sum([len(entry.value or b"") async for entry in found])

    with in_memory_client() as client:
        id = create_batch(client, "pages", turned, [Page(n) for n in range(500)], per_key=100)
        run_all(client, id, 500)
        assert [page.number for page in results(client, id)] == [-n for n in range(500)]
        assert client.run(stored_bytes) < 500 * 200  # a definition has some thousand


def test_nothing_is_written_for_a_deleted_batch() -> None:
    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(3))
        records = client.run(lambda client: _opened(client, id))
        page = client.run(lambda _: records.results.page(0))
        assert client.run(lambda client: BatchCatalog(client).delete("squares", id))
        assert not client.run(lambda client: BatchCatalog(client).delete("squares", id))
        again = create_batch(client, "squares", square, range(3))
        late = StoreResults(DoneBitmap(1), [ResultRecord(0, [UnitResult(b"=late")])])
        with pytest.raises(JobDeleted):
            client.run(lambda _: records.results.store(0, page, late))
        with pytest.raises(JobDeleted):
            client.run(lambda _: records.put_large(b"late"))
        assert results(client, again) == []
        client.run(lambda client: BatchCatalog(client).delete("squares", again))
        assert (
            client.run(lambda client: AsyncKv(client).range(prefix=ROOT, counted=False)).entries
            == ()
        )


def test_a_unit_has_one_answer() -> None:
    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(3))
        records = client.run(lambda client: _opened(client, id))
        before = client.run(lambda _: records.results.page(0))
        first = StoreResults(DoneBitmap(0b01), [ResultRecord(0, [UnitResult(b"=first")])])
        other = StoreResults(
            DoneBitmap(0b11), [ResultRecord(0, [UnitResult(b"=other"), UnitResult(b"=other")])]
        )
        stored, state = client.run(partial(_store, records, before, first))
        assert stored
        assert client.run(partial(_store, records, before, other)) == (False, state)
        assert client.run(partial(_store, records, state, other))[0]


def test_an_unfinished_batch_is_swept_away() -> None:
    async def scenario(client: AsyncClient) -> None:
        batches, kv = BatchCatalog(client), AsyncKv(client)
        async with AsyncLease(client.coordinator.leases, 10.0, None) as lease:
            draft = await batches.begin_draft(lease)
            await draft.inputs.add(0, [b"=1"], b"")
            assert await batches.delete_abandoned_drafts() == 0
        assert await batches.delete_abandoned_drafts() == 1  # as after the end of its program
        with pytest.raises(JobDeleted):
            await draft.inputs.add(1, [b"=2"], b"")
        with pytest.raises(JobDeleted):
            await batches.commit_draft(draft, BatchSpec("late", 2))
        assert len(await kv.range(prefix=DATA + draft.id.encode())) == 0

    with in_memory_client() as client:
        id = create_batch(client, "kept", square, range(3))
        client.run(scenario)
        run_all(client, id, 3)
        assert results(client, id) == [0, 1, 4]


async def _opened(client: AsyncClient, id: str) -> BatchRecords:
    return BatchRecords(client, id)


async def _store(records, before, change, _client):  # type: ignore[no-untyped-def]
    return await records.results.store(0, before, change)


async def loop_of(number: int) -> tuple[int, int]:
    """A unit."""
    await asyncio.sleep(0)
    return number, id(asyncio.get_running_loop())


def test_the_units_of_an_async_function_are_awaited_on_one_loop() -> None:
    with in_memory_client() as client:
        batch = create_batch(client, "a", loop_of, range(3))
        run_all(client, batch, 3)
        numbers, loops = zip(*results(client, batch), strict=True)
        assert (numbers, len({*loops})) == ((0, 1, 2), 1)
