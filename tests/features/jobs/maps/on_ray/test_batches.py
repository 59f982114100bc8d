"""Parallel maps on a real Ray go on, whatever is killed."""

import asyncio
import os
import signal
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path

import pytest
import ray

import raycons
import raycons.aio
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.jobs.maps.blocking import Job
from raycons.features.jobs.maps.running.coordinator import PROGRAM
from tests.waiting import eventually


@pytest.fixture(scope="module")
def root(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    root = tmp_path_factory.mktemp("batches")
    yield root
    raycons.stop("batches", destroy=True, path=root)


@pytest.fixture
def cluster(root: Path) -> Iterator[Cluster]:
    with raycons.start("batches", path=root) as cluster:
        yield cluster


class Diary:
    """Notes which units ran, and where."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def note(self, unit: int) -> None:
        with self.path.open("a") as file:
            file.write(f"{unit} {os.getpid()}\n")

    def lines(self) -> list[tuple[int, int]]:
        if not self.path.exists():
            return []
        return [(int(unit), int(pid)) for unit, pid in map(str.split, self.path.open())]


def test_the_results_of_a_function(cluster: Cluster) -> None:
    offset = 5
    batch = cluster.map("offset", lambda number: number + offset, (n for n in range(3000)))
    assert list(batch) == [n + offset for n in range(3000)]
    assert batch.progress()[:3] == (3000, 0, 3000)
    assert sorted(cluster.job("offset", ordered=False)) == list(batch)
    assert batch.delete()


def test_work_goes_on_after_workers_and_the_coordinator_were_killed(
    cluster: Cluster, tmp_path: Path
) -> None:
    diary = Diary(tmp_path / "diary")

    def work(unit: int) -> int:
        diary.note(unit)
        time.sleep(0.02)
        return unit * 2

    batch = cluster.map("killed", work, range(600), parallel=2)
    eventually(lambda: len(diary.lines()) > 50)
    os.kill(diary.lines()[-1][1], signal.SIGKILL)
    eventually(lambda: len(diary.lines()) > 250)
    coordinator = ray.get_actor(ray_name("batches", PROGRAM, 0), namespace=NAMESPACE)
    os.kill(ray.get(coordinator.pid.remote()), signal.SIGKILL)
    assert list(batch) == [unit * 2 for unit in range(600)]
    times = Counter(unit for unit, _ in diary.lines())
    assert len(times) == 600
    assert sum(times.values()) < 600 + 4 * 2 * 50  # a second for each worker and each death
    batch.delete()


def test_instances_of_a_class_stay_loaded(cluster: Cluster, tmp_path: Path) -> None:
    loads = Diary(tmp_path / "loads")

    class Embedder:
        def __init__(self, model: int) -> None:
            loads.note(model)

        def __call__(self, text: str) -> int:
            return len(text)

    batch = cluster.map("embed", partial(Embedder, 7), ["a" * n for n in range(500)], parallel=2)
    assert list(batch) == list(range(500))
    assert [model for model, _ in loads.lines()] in ([7], [7, 7])
    batch.delete()


def test_failed_units_raise_at_their_places_and_run_again(cluster: Cluster, tmp_path: Path) -> None:
    mended = tmp_path / "mended"

    def halve(number: int) -> int:
        if number % 2 and not mended.exists():
            raise ValueError(f"{number} is odd")
        return number // 2

    batch = cluster.map("halves", halve, range(5))
    results = iter(batch)
    assert next(results) == 0
    with pytest.raises(ValueError, match="1 is odd"):
        next(results)
    assert next(results) == 1
    assert len(list(cluster.job("halves", errors="return"))) == 5
    assert [(each.number, each.input) for each in batch.failed()] == [(1, 1), (3, 3)]
    mended.touch()
    assert batch.retry() == 2
    assert list(batch) == [0, 0, 1, 1, 2]
    batch.delete()


def test_a_unit_that_kills_its_worker_is_given_up(cluster: Cluster) -> None:
    def die(number: int) -> int:
        if number == 3:
            os._exit(1)
        return number

    batch = cluster.map("deadly", die, range(8), errors="return")
    found = list(batch)
    assert "its workers died" in str(found.pop(3))
    assert found == [0, 1, 2, 4, 5, 6, 7]
    batch.delete()


def test_inputs_may_change_if_they_have_keys(cluster: Cluster, tmp_path: Path) -> None:
    diary = Diary(tmp_path / "diary")

    def work(page: tuple[str, int]) -> int:
        diary.note(page[1])
        return page[1]

    pages = [(f"page {n}", n) for n in range(20)]
    assert list(cluster.map("pages", work, pages, key=lambda page: page[0])) == list(range(20))
    changed = [("new", 99), *reversed(pages[5:]), ("page 0", 100)]
    batch = cluster.map("pages", work, changed, key=lambda page: page[0])
    assert list(batch) == [99, *range(19, 4, -1), 100]
    assert Counter(unit for unit, _ in diary.lines()) == dict.fromkeys([*range(20), 99, 100], 1)
    assert [each.name for each in cluster.jobs()] == ["pages"]
    batch.delete()


def test_other_inputs_are_refused(cluster: Cluster) -> None:
    batch = cluster.map("numbers", abs, [1, -2, 3])
    assert list(batch) == [1, 2, 3]
    with pytest.raises(raycons.BadArgument, match="its input 1 was -2 and is 2"):
        cluster.map("numbers", abs, [1, 2, 3])
    batch.delete()
    assert list(cluster.map("numbers", abs, [1, 2, 3])) == [1, 2, 3]
    cluster.job("numbers").delete()


def test_a_cancelled_batch_goes_on_with_the_next_map(cluster: Cluster, tmp_path: Path) -> None:
    go = tmp_path / "go"

    def wait(number: int) -> int:
        while number == 9 and not go.exists():
            time.sleep(0.05)
        return number

    batch = cluster.map("waits", wait, range(10))
    eventually(lambda: batch.progress().done)
    with pytest.raises(TimeoutError, match="its next result took over"):
        list(cluster.job("waits", timeout=0.1))
    with pytest.raises(TimeoutError, match="it to finish took over"):
        batch.watch(timeout=0.1)
    batch.cancel()
    for wait_for in (list, Job.watch):
        with pytest.raises(raycons.BadArgument, match="was cancelled"):
            wait_for(batch)
    assert batch.progress().cancelled
    assert batch.retry() == 0
    assert not batch.progress().cancelled
    batch.cancel()
    go.touch()
    assert list(cluster.map("waits", wait, range(10))) == list(range(10))
    batch.delete()


def test_the_same_for_asyncio(cluster: Cluster) -> None:
    async def numbers() -> AsyncIterator[int]:
        for number in range(30):
            yield number

    async def main() -> None:
        async with await raycons.aio.connect("batches") as handle:
            batch = await handle.map("async", abs, numbers(), ordered=False)
            assert sorted([result async for result in batch]) == [*range(30)]
            assert (await batch.progress()).done == (await batch.watch()).done == 30
            assert await (await handle.job("async")).delete()
            assert await handle.jobs() == []

    asyncio.run(main())
