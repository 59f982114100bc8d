"""Pages share readings, and a round over the batches has a budget."""

import asyncio
from collections import Counter
from typing import Any

import pytest

import raycons
from raycons.dashboard import cache, sampling
from raycons.dashboard.cache import CostlyReading, Reading
from raycons.dashboard.connection import Connection
from raycons.dashboard.parameters import Query
from raycons.dashboard.sampling import BatchSampler
from raycons.dashboard.views import Views


def test_pages_share_a_reading_and_keep_its_value_while_it_fails_or_hangs() -> None:
    async def scenario() -> None:
        answers: asyncio.Queue[Any] = asyncio.Queue()

        async def read() -> int:
            if isinstance(answer := await answers.get(), Exception):
                raise answer
            return answer

        reading = Reading(read)
        answers.put_nowait(1)
        await asyncio.gather(*(reading.refresh(60) for _ in range(10)))
        reading.expire()
        await reading.refresh(0)
        assert (reading.value, reading.error) == (1, None)
        answers.put_nowait(raycons.Unavailable("no quorum"))
        await reading.refresh(60)
        assert (reading.value, str(reading.error)) == (1, "no quorum")

    asyncio.run(asyncio.wait_for(scenario(), 10))


def test_a_costly_reading_is_repeated_after_a_change_and_a_rest_or_after_a_button(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(cache, "FRESH_S", 0)
    monkeypatch.setattr(cache, "LATER_S", 60)

    async def values(**rest: float) -> list[int | None]:
        async def read() -> int:
            return (reading.value or 0) + 1

        reading, found = CostlyReading(read, **rest), []
        for has_changed in (False, False, True):
            await reading.follow(60, has_changed=has_changed)
            found.append(reading.value)
        reading.expire()
        await reading.follow(60, has_changed=False)
        return [*found, reading.value]

    assert asyncio.run(values(max_rest_s=0)) == [1, 1, 2, 3]
    assert asyncio.run(values(min_rest_s=600)) == [1, 1, 1, 2]


def test_ten_pages_read_the_status_once_and_nothing_runs_after_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(cache, "FRESH_S", 600)

    class Stopped(Connection):
        looks = 0

        async def look(self) -> Any:
            self.looks += 1
            raise raycons.ClusterNotFound("it is stopped")

    async def scenario() -> None:
        connection = Stopped("prod")
        views = Views(connection)
        await asyncio.gather(*(views.page("overview", Query()) for _ in range(10)))
        assert connection.looks == 1
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(scenario())


class Batch:
    def __init__(self, name: str, total: int, done: int, reads: Counter[str]) -> None:
        self.name, self.total, self.done, self.reads = name, total, done, reads

    async def progress(self, timeout: float) -> raycons.Progress:
        self.reads[self.name] += 1
        return raycons.Progress(self.done, 0, self.total)


def rounds(count: int, sizes: list[tuple[int, int]]) -> Counter[str]:
    reads: Counter[str] = Counter()
    batches: Any = [Batch(str(n), total, done, reads) for n, (total, done) in enumerate(sizes)]
    sampler = BatchSampler()
    for now in range(count):
        asyncio.run(sampler.round(batches, now, 1.0))
    return reads


def test_a_round_reads_a_bounded_part_and_each_batch_gets_its_turn() -> None:
    assert rounds(1, [(10, 0)] * 1000).total() == sampling.MAX_NEW
    assert set(rounds(3, [(10, 0)] * 2 * sampling.MAX_RUNNING).values()) == {2}


def test_finished_batches_do_not_delay_a_running_one() -> None:
    reads = rounds(21, [(10, 10)] * 100 + [(10, 0)])
    assert reads.pop("100") == 21 and set(reads.values()) == {2}
