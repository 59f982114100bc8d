"""Groups count all failed units, and one group or one unit runs again without the others."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import msgspec
import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.maps import failures, summing
from raycons.features.jobs.maps.core import error_index
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, range_bitmap
from raycons.features.jobs.maps.core.execution import ResultRecord, StoreResults, UnitResult
from raycons.features.jobs.maps.errors import error_groups, failed_units, first_errors
from raycons.features.jobs.maps.failures import retry_failures, retry_some, units_at
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.outcomes import encode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords, inline_value
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.summing import Summarizer
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.util.error_groups import OTHER, group_id
from tests.features.jobs.maps.in_memory import Killed, create_batch, in_memory_client, run_all
from tests.features.jobs.maps.test_scheduler import Threads
from tests.work import counted_calls

TOTAL = 2010
ALL = UnitSelection([(0, TOTAL)])
COMMON, RARE = group_id("KeyError: 0"), group_id("OSError: disk")
ran: Counter[int] = Counter()  # globals, so that the pickled function has the same
raises: dict[int, Exception] = {}


def unit(number: int) -> int:
    ran[number] += 1
    if number in raises:
        raise raises[number].with_traceback(None)
    return number


class Failed:
    """A batch with a common error, and a rare one after the first hundred of these."""

    def __init__(self, client: BlockingClient) -> None:
        ran.clear()
        raises.clear()
        raises.update({n: KeyError(n) for n in range(0, TOTAL, 16)} | {1999: OSError("disk")})
        self.client = client
        self.id = create_batch(client, "a", unit, range(TOTAL), per_key=PAGE)
        self.run()

    def run(self) -> None:
        run_all(self.client, self.id, TOTAL)

    def ask(self, call: Any, *arguments: Any) -> Any:
        return self.client.run(lambda it: call(BatchRecords(it, self.id), *arguments))

    def change(self, call: Any, *arguments: Any) -> Any:
        return self.client.run(lambda it: call(BatchRecords(it, self.id), *arguments))

    def groups(self, selection: UnitSelection = ALL) -> dict[str, int]:
        return {each.id: each.count for each in self.ask(error_groups, selection, None)}

    def numbers(self, *arguments: Any, selection: UnitSelection = ALL) -> list[int]:
        return [each.number for each in self.ask(first_errors, selection, *arguments)]


@pytest.fixture
def batch() -> Iterator[Failed]:
    with in_memory_client() as client:
        yield Failed(client)


@pytest.mark.slow
def test_a_rare_error_has_its_group_and_a_group_has_pages(batch: Failed) -> None:
    common, rare = batch.ask(error_groups, ALL, None)
    assert (common.count, common.error) == (126, "KeyError: 0")
    assert (rare.count, rare.error, "in unit" in rare.traceback) == (1, "OSError: disk", True)
    assert batch.numbers(5, RARE) == [1999]
    assert batch.numbers(3, COMMON, 977) == [992, 1008, 1024]
    assert batch.numbers(9, None, 1985) == [1999, 2000]
    reordered = UnitSelection([(1990, 20), (0, 17)])
    assert batch.groups(reordered) == {COMMON: 3, RARE: 1}
    assert batch.numbers(2, COMMON, selection=reordered) == [10, 20]
    assert batch.numbers(2, COMMON, 21, selection=reordered) == [36]


@pytest.mark.slow
def test_a_group_or_a_unit_runs_again_alone_and_may_change_its_group(batch: Failed) -> None:
    raises[32] = OSError("disk")
    assert batch.change(retry_some, units_at(ALL, [32, 33])) == 1
    batch.run()
    assert batch.groups() == {COMMON: 125, RARE: 2}
    raises.clear()
    assert batch.change(retry_some, batch.ask(failed_units, ALL, RARE)) == 2
    batch.run()
    assert batch.groups() == {COMMON: 125}
    assert {number: times for number, times in ran.items() if times > 1} == {32: 3, 1999: 2}
    for bad in (-1, TOTAL, "1"):
        with pytest.raises(BadArgument, match="from 0 to 2,009"):
            units_at(ALL, [bad])


@pytest.mark.slow
def test_a_batch_of_an_earlier_release_has_the_same_groups(
    batch: Failed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has no index, and its summary has no groups."""

    async def as_released(client: AsyncClient) -> None:
        records = BatchRecords(client, batch.id)
        await Summarizer(records).update(BatchSpec("a", TOTAL), ALL, now=0.0)
        summary = await records.results.summary()
        assert summary.groups
        await records.results.put_summary(msgspec.structs.replace(summary, groups=None))
        await AsyncKv(client).delete_range(prefix=DATA + batch.id.encode() + b"/errors/")

    monkeypatch.setattr(summing, "MIN_UNITS", PAGE)
    batch.client.run(as_released)
    raises[32] = OSError("disk")
    batch.change(retry_some, {0: 1 << 32})
    batch.run()  # the index of its page now has this failure alone
    assert batch.groups() == {COMMON: 125, RARE: 2}
    batch.client.run(as_released)
    assert batch.groups() == {COMMON: 125, RARE: 2}
    assert all(batch.ask(lambda records: records.errors.of_pages([0, 1, 2])).values())


@pytest.mark.slow
def test_the_groups_beyond_the_limit_are_wider(
    batch: Failed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(error_index, "MAX_GROUPS", 1)
    assert batch.groups() == {COMMON: 126, (wider := f"{OTHER}-{RARE[:3]}"): 1}
    assert batch.numbers(5, wider) == batch.numbers(5, RARE) == [1999]


@pytest.mark.slow
def test_a_rare_error_does_not_vanish_behind_messages_that_all_differ(batch: Failed) -> None:
    raises.update({n: OSError(f"cannot read {'a' * (n // 16)}") for n in range(0, TOTAL, 16)})
    batch.change(retry_failures, ALL)
    batch.run()
    groups = {each.error: each for each in batch.ask(error_groups, ALL, None)}
    assert sum(each.count for each in groups.values()) == 127
    assert batch.numbers(5, groups["OSError: disk"].id) == [1999]
    largest = next(iter(groups.values()))
    assert batch.change(retry_some, batch.ask(failed_units, ALL, largest.id)) == largest.count == 76


def test_the_retry_of_one_unit_takes_none_from_a_retry_of_all_that_has_begun(batch: Failed) -> None:
    async def begin(records: BatchRecords) -> int:
        until = await records.revision()
        await records.set_in_spec(retried=until)
        return until

    until = batch.change(begin)
    batch.change(retry_some, units_at(ALL, [32]))
    batch.ask(failures.clear_failures, until)
    assert batch.groups() == {}


@pytest.mark.slow
@pytest.mark.parametrize("completed_by", ["the scheduler", "the next retry"])
def test_a_retry_of_some_units_that_was_killed_is_completed(
    batch: Failed, completed_by: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def killed(client: AsyncClient) -> None:
        with monkeypatch.context() as patch, suppress(Killed):
            patch.setattr(failures, "_clear_page", die)
            await retry_some(BatchRecords(client, batch.id), {1: 1 << 999})

    async def die(*_: object) -> None:
        raise Killed

    async def schedule(client: AsyncClient) -> None:
        records = BatchRecords(client, batch.id)
        _, spec = await records.read_spec()
        task = asyncio.create_task(BatchScheduler(client, batch.id, spec, executor).run())
        async with asyncio.timeout(30):
            while (await progress_of(records, ALL)).done < TOTAL - 126:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        task.cancel()

    raises.clear()
    batch.client.run(killed)
    assert RARE in batch.groups()
    if completed_by == "the scheduler":
        executor = Threads(batch.client, batch.id, lambda: None)
        batch.client.run(schedule)
        assert batch.groups() == {COMMON: 126}
    else:
        assert batch.change(retry_some, {0: 1}) == 1
        assert batch.groups() == {COMMON: 125}
    batch.change(retry_failures, ALL)
    assert batch.groups() == {}


def test_a_summary_does_not_outlast_the_retry_of_one_unit(
    batch: Failed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(summing, "MIN_UNITS", PAGE)
    batch.ask(lambda records: Summarizer(records).update(BatchSpec("a", TOTAL), ALL, now=0.0))
    batch.change(retry_some, units_at(ALL, [1999]))
    assert (batch.groups(), batch.ask(progress_of, ALL).failed) == ({COMMON: 126}, 126)


@pytest.mark.slow
def test_the_work_of_reading_the_groups_does_not_grow_with_the_failures() -> None:
    failure = UnitResult(inline_value(encode_failure(KeyError(0))), failed=True)
    bitmap = DoneBitmap(range_bitmap(0, PAGE), range_bitmap(0, 100))

    async def calls_for(client: AsyncClient, id: str, pages: int) -> int:
        records, selection = BatchRecords(client, id), UnitSelection([(0, pages * PAGE)])
        for page in range(pages):
            change = StoreResults(bitmap, [ResultRecord(page * PAGE, [failure])])
            step = await records.errors.addition(page, {COMMON: bitmap.failed})
            await records.results.store(page, await records.results.page(page), change, (), [step])
        await Summarizer(records).update(BatchSpec("a", 1), selection, now=0.0)
        with counted_calls() as calls:  # the members run in this thread, too
            (group,) = await error_groups(records, selection, 20)
        assert group.count == 100 * pages
        return calls.count

    def work(pages: int) -> int:
        with in_memory_client() as client:
            id = create_batch(client, "a", abs, [0])
            return client.run(lambda client: calls_for(client, id, pages))

    assert 1.5 * min(work(25), work(25)) > work(1000)
