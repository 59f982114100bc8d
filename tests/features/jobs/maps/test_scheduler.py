"""A scheduler runs its batch to the end, whatever happens to the processes that do the work."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from raycons.errors import JobDeleted, NoRoom, UnitFailed
from raycons.features.jobs.maps.core.blame import MIN_DEATHS
from raycons.features.jobs.maps.core.planner import Run, RunPlanner, RunReport
from raycons.features.jobs.maps.core.runs import RunOptions, RunStart
from raycons.features.jobs.maps.core.streaks import Replacement
from raycons.features.jobs.maps.failures import clear_failures
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader, ResultReader
from raycons.features.jobs.maps.running import scheduler as module
from raycons.features.jobs.maps.running.contract import UnattributedDeath, WorkerDied
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.plans import StoredPlans
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import Killed, create_batch, in_memory_client, results

TOTAL = 40
SQUARES = BatchSpec("squares", TOTAL)

released = threading.Event()


class Threads:
    """Hands whose processes are threads."""

    shortage = ""
    has_single_calls = False
    draining: frozenset[str] = frozenset()
    starts: dict[int, RunStart] = {}  # noqa: RUF012 - it stays empty

    def __init__(self, client: BlockingClient, id: str, refuse: Callable[[], None]) -> None:
        self._client, self._id = client, id
        self._worker: BatchWorker | None = None
        self._refuse = refuse

    async def slots(self, spec: BatchSpec) -> int:
        return 2

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        self._refuse()
        if self._worker is None:
            self._worker = await asyncio.to_thread(BatchWorker, self._client, self._id)
        try:
            return await asyncio.to_thread(self._worker.execute, run)
        except Killed:
            raise WorkerDied("out of memory") from None

    def ask_for(self, slots: int, spec: BatchSpec) -> None:
        """There is no autoscaler."""

    async def finish(self, spec: BatchSpec) -> Ending:
        raise AssertionError("these batches have no last step")

    def has_begun(self, run: Run) -> None:
        """Each run has its thread."""

    def kill(self, run: Run) -> None:
        """Threads cannot be ended."""

    def replace(self, replacement: Replacement) -> None:
        self._worker = None

    def stop(self) -> None:
        """Threads cannot be ended."""


def square(number: int) -> int:
    """A unit."""
    return number * number


def square_or_die(number: int) -> int:
    """A unit, one of which is deadly."""
    if number == 7:
        raise Killed
    return number * number


def conducted(
    story: Callable[[AsyncClient, BatchRecords, BatchScheduler], Awaitable[Any]],
    function: Callable[[int], int] = square,
    refuse: Callable[[], None] = lambda: None,
) -> list[Any]:
    """Conduct a batch during a story; returns its results."""
    with in_memory_client() as client:
        id = create_batch(client, "squares", function, range(TOTAL))
        executor = Threads(client, id, refuse)

        async def scenario(client: AsyncClient) -> None:
            records = BatchRecords(client, id)
            scheduler = BatchScheduler(client, id, SQUARES, executor)
            task = asyncio.create_task(scheduler.run())
            try:
                async with asyncio.timeout(20):
                    await story(client, records, scheduler)
            finally:
                task.cancel()

        client.run(scenario)
        return results(client, id)


async def units_of(reading: ResultReader) -> list[int]:
    units: list[int] = []
    while answers := await reading.next():
        units += [unit for unit, _ in answers]
    return units


async def read(client: AsyncClient, records: BatchRecords, scheduler: BatchScheduler) -> None:
    """Read all results while they come, in both orders."""
    in_order, as_they_come = await asyncio.gather(
        units_of(OrderedReader(records, SQUARES)), units_of(AsCompletedReader(records, SQUARES))
    )
    assert in_order == [*range(TOTAL)]
    assert sorted(as_they_come) == in_order
    assert (
        sorted(await units_of(AsCompletedReader(records, SQUARES))) == in_order
    )  # now all are there
    assert scheduler.blocked_reason == ""


def test_a_batch_runs_to_its_end() -> None:
    assert conducted(read) == [square(n) for n in range(TOTAL)]


def test_a_unit_that_kills_its_workers_is_recorded_as_failed() -> None:
    found = conducted(read, square_or_die)
    assert isinstance(found[7], UnitFailed)
    assert "the last one: out of memory" in str(found[7])
    others = [n for n in range(TOTAL) if n != 7]
    assert [found[n] for n in others] == [square(n) for n in others]


def test_a_missing_module_fails_no_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MIN_BACKOFF_S", 0.01)
    refusals = 5

    def refuse() -> None:
        nonlocal refusals
        if refusals:
            refusals -= 1
            raise ModuleNotFoundError("no module named 'torch'")

    assert conducted(read, refuse=refuse) == [square(n) for n in range(TOTAL)]
    assert refusals == 0


def test_readers_learn_why_a_batch_waits(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(module, "POLL_S", 0.01)
    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.01)

    def never() -> None:
        raise ModuleNotFoundError("no module named 'torch'")

    async def story(client: AsyncClient, records: BatchRecords, scheduler: BatchScheduler) -> None:
        reading = asyncio.create_task(units_of(OrderedReader(records, SQUARES)))
        while "raycons.features.jobs.maps.liveness" not in {each.name for each in caplog.records}:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        reading.cancel()

    assert conducted(story, refuse=never) == []
    assert "raycons: job 'squares' is waiting: no module named 'torch'" in caplog.text


@pytest.mark.parametrize("stopped", [{"is_cancelled": True}, {"paused": "it was restored"}])
def test_a_cancelled_or_paused_batch_stops_until_it_goes_on(stopped: dict[str, Any]) -> None:
    async def story(client: AsyncClient, records: BatchRecords, scheduler: BatchScheduler) -> None:
        scheduler.update(msgspec.structs.replace(SQUARES, **stopped))
        await asyncio.sleep(0.05)
        assert await records.results.pages() == {}
        scheduler.update(SQUARES)
        await read(client, records, scheduler)

    assert len(conducted(story)) == TOTAL


def test_a_pause_leaves_no_runs_that_the_next_coordinator_would_count_as_lost() -> None:
    class Hanging(Threads):
        async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
            return await asyncio.Future()

    async def scenario(client: AsyncClient) -> None:
        records, scheduler = BatchRecords(client, id), BatchScheduler(client, id, SQUARES, hanging)
        task = asyncio.create_task(scheduler.run())
        async with asyncio.timeout(20):
            while not await records.runs.plans():  # noqa: ASYNC110
                await asyncio.sleep(0.005)
            scheduler.update(msgspec.structs.replace(SQUARES, paused="no program is waiting"))
            while await records.runs.plans():  # noqa: ASYNC110
                await asyncio.sleep(0.005)
        task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(TOTAL))
        hanging = Hanging(client, id, lambda: None)
        client.run(scenario)


def test_a_cancelled_batch_begins_no_run_that_waited() -> None:
    """As if there were one instance of a class, for which the second run waits."""

    class Instance(Threads):
        began = 0
        free = asyncio.Lock()
        stopped = asyncio.Event()

        async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
            async with self.free:
                self.began += 1
                await self.stopped.wait()
                raise RuntimeError("the instance was killed")

        def stop(self) -> None:
            self.stopped.set()

    async def scenario(client: AsyncClient) -> None:
        scheduler = BatchScheduler(client, id, SQUARES, executor)
        task = asyncio.create_task(scheduler.run())
        async with asyncio.timeout(20):
            while not executor.began:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        scheduler.update(msgspec.structs.replace(SQUARES, is_cancelled=True))
        await asyncio.sleep(0.05)
        assert executor.began == 1
        assert scheduler.blocked_reason == ""
        task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(TOTAL))
        executor = Instance(client, id, lambda: None)
        client.run(scenario)


def test_a_full_disk_is_shown_and_the_work_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MIN_BACKOFF_S", 0.01)
    is_full = True

    async def release(records: BatchRecords, until: int) -> None:
        if is_full:
            raise NoRoom("the disks are full")

    async def story(client: AsyncClient, records: BatchRecords, scheduler: BatchScheduler) -> None:
        nonlocal is_full
        retried = msgspec.structs.replace(SQUARES, retried=1)
        scheduler.update(retried)
        while scheduler.blocked_reason != "the disks are full":  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert (await records.throughput()).blocked_reason == "the disks are full"
        is_full = False
        await read(client, records, scheduler)

    monkeypatch.setattr(module, "clear_failures", release)
    assert conducted(story) == [square(n) for n in range(TOTAL)]


def test_readers_of_a_deleted_batch_get_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.05)

    async def story(client: AsyncClient, records: BatchRecords, scheduler: BatchScheduler) -> None:
        readings = [
            asyncio.create_task(units_of(kind(records, SQUARES)))
            for kind in (OrderedReader, AsCompletedReader)
        ]
        await asyncio.sleep(0.05)
        await BatchCatalog(client).delete("squares", records.id)
        for reading in readings:
            with pytest.raises(JobDeleted):
                await reading

    def never() -> None:
        raise ModuleNotFoundError

    assert conducted(story, refuse=never) == []


def test_a_slow_unit_holds_up_no_others_when_the_description_changes() -> None:
    class OneHangs(Threads):
        hanging: Run | None = None
        released = asyncio.Event()

        async def slots(self, spec: BatchSpec) -> int:
            return spec.parallel or 4

        async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
            self.hanging = self.hanging or run
            if spec.attempts == 1:
                await self.released.wait()
            return await super().execute(run, spec, alone=alone)

    async def scenario(client: AsyncClient) -> None:
        records, two = BatchRecords(client, id), msgspec.structs.replace(SQUARES, parallel=2)
        scheduler = BatchScheduler(client, id, two, executor)
        task = asyncio.create_task(scheduler.run())
        async with asyncio.timeout(20):
            while executor.hanging is None:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            assert len(scheduler._live._runs) == 2  # `parallel` is a limit
            scheduler.update(msgspec.structs.replace(SQUARES, attempts=2))
            await records.results.wait_for(TOTAL - 1)
            assert await records.results.pages()
            executor.released.set()
            await read(client, records, scheduler)
        task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(TOTAL))
        executor = OneHangs(client, id, lambda: None)
        client.run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("death", [WorkerDied, UnattributedDeath])
def test_a_unit_is_given_up_although_each_death_ends_the_scheduler(death: type[WorkerDied]) -> None:
    class Deadly(Threads):
        deaths = 0
        has_died = False
        ended: asyncio.Event

        async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
            if self.has_died:
                self.ended.set()
                await asyncio.Event().wait()
            try:
                return await super().execute(run, spec, alone=alone)
            except WorkerDied:
                self.deaths += 1
                self.has_died = True
                raise death("out of memory") from None

    async def conduct_until_failed(client: AsyncClient, spec: BatchSpec) -> None:
        records = BatchRecords(client, id)
        reading = asyncio.create_task(units_of(OrderedReader(records, spec)))
        while not reading.done():
            assert executor.deaths <= 1 + MIN_DEATHS  # the first one does not show the unit
            executor.has_died, executor.ended = False, asyncio.Event()
            task = asyncio.create_task(BatchScheduler(client, id, spec, executor).run())
            ended = asyncio.create_task(executor.ended.wait())
            await asyncio.wait([reading, ended], return_when=asyncio.FIRST_COMPLETED)
            task.cancel()
            ended.cancel()

    async def scenario(client: AsyncClient) -> None:
        records, one = BatchRecords(client, id), msgspec.structs.replace(SQUARES, parallel=1)
        async with asyncio.timeout(60):
            await conduct_until_failed(client, one)
            assert executor.deaths == 1 + MIN_DEATHS
            executor.deaths, until = 0, await records.revision()
            await clear_failures(records, until)
            await conduct_until_failed(client, msgspec.structs.replace(one, retried=until))
            assert executor.deaths == MIN_DEATHS  # `retry` counts anew

    with in_memory_client() as client:
        id = create_batch(client, "squares", square_or_die, range(TOTAL))
        executor = Deadly(client, id, lambda: None)
        executor.slots = lambda _: asyncio.sleep(0, 1)  # type: ignore[method-assign, assignment]
        client.run(scenario)
        failed = [n for n, each in enumerate(results(client, id)) if isinstance(each, UnitFailed)]
        assert failed == [7]


def test_runs_are_lost_unless_a_program_explains_their_end() -> None:
    async def scenario(client: AsyncClient) -> None:
        async def are_lost(job: str) -> bool:
            return (await StoredPlans(records, job).load(SQUARES))[0].runs == [run]

        records, planner = BatchRecords(client, id), RunPlanner(RunOptions(), slots=1)
        planner.replan({0: 1}, RunOptions())
        run, plans = planner.next_run(0.0), StoredPlans(records, "ray/1")
        await plans.store(planner, SQUARES)
        await records.runs.put_ended("earlier ray/1")
        assert [await are_lost(job) for job in ("ray/1", "ray/2", "next/1")] == [True, False, True]
        await records.runs.put_ended("ray/1")
        assert not await are_lost("next/1")
        assert await plans.load(msgspec.structs.replace(SQUARES, at_most_s=9.0)) == {}

    with in_memory_client() as client:
        id = create_batch(client, "squares", square, range(TOTAL))
        client.run(scenario)


def hangs_at_0(number: int) -> None:
    """A unit."""
    if not number:
        released.wait(20)


def test_a_straggler_is_named_although_no_run_has_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "POLL_S", 0.01)
    monkeypatch.setattr("raycons.features.jobs.maps.running_units.STRAGGLER_S", 0.0)

    async def scenario(client: AsyncClient) -> None:
        records, everything = BatchRecords(client, id), UnitSelection([(0, TOTAL)])
        _, spec = await records.read_spec()
        task = asyncio.create_task(BatchScheduler(client, id, spec, executor).run())
        async with asyncio.timeout(10):
            while "unit 0 " not in (await progress_of(records, everything)).straggler:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            released.set()
            await units_of(OrderedReader(records, spec))
        task.cancel()

    with in_memory_client() as client:
        id = create_batch(client, "a", hangs_at_0, range(TOTAL), concurrency=100)
        executor = Threads(client, id, lambda: None)
        executor.slots = lambda _: asyncio.sleep(0, 1)  # type: ignore[method-assign, assignment]
        client.run(scenario)
