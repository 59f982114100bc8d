"""Units run while inputs are read, and what was read is a prefix that the next program must
bring.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import pytest

from raycons.errors import BadArgument, JobCancelled, JobPaused
from raycons.features.jobs.maps.inputs import iterables
from raycons.features.jobs.maps.inputs.iterables import InputLimit
from raycons.features.jobs.maps.progress import NO_READER, progress_of
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.input_records import InputRecords
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import loads
from tests.features.jobs.maps.in_memory import add_inputs, in_memory_client, serialized_function
from tests.features.jobs.maps.test_scheduler import Threads

ran: list[int] = []  # a global, so that the pickled function notes its calls here


def negate(number: int) -> int:
    """A unit."""
    ran.append(number)
    return -number


class Scene:
    """Programs that start the batch "a", and a scheduler that runs on request."""

    def __init__(self, client: AsyncClient, make_executor: Callable[[str], Threads]) -> None:
        self.client = client
        self._make_executor = make_executor

    async def program(self, key: Any = None, source: str = "", **options: Any) -> BatchStarter:
        spec = BatchSpec("a", 0, source=source)
        starting = BatchStarter(self.client, spec, serialized_function(negate), key, **options)
        await starting.begin()
        return starting

    async def reading(self, inputs: Iterable[int], **options: Any) -> BatchStarter:
        """A program that has read these inputs so far."""
        starting = await self.program(**options)
        await read(starting, inputs)
        return starting

    async def map(self, inputs: Iterable[int], **options: Any) -> list[int]:
        starting = await self.program(**options)
        try:
            await add_inputs(starting, inputs)
            await starting.end()
        finally:
            await starting.close()
        await self.run()
        return await self.results()

    async def batch(self) -> tuple[BatchRecords, BatchSpec]:
        found = await BatchCatalog(self.client).find("a")
        assert found is not None
        return BatchRecords(self.client, found[0]), found[1]

    async def change(self, **fields: Any) -> None:
        records, _ = await self.batch()
        await records.set_in_spec(**fields)

    async def run(self) -> None:
        """Run all units that may run now."""
        records, spec = await self.batch()
        executor = await asyncio.to_thread(self._make_executor, records.id)
        task = asyncio.create_task(BatchScheduler(self.client, records.id, spec, executor).run())
        while await records.results.missing(await records.scheduled(spec)):  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        task.cancel()

    async def results(self, kind: Any = OrderedReader, into: list[int] | None = None) -> list[int]:
        reading, found = kind(*await self.batch()), [] if into is None else into
        while results := await reading.next():
            found += [loads(result.data[1:]) for _, result in results]
        return found


async def read(starting: BatchStarter, inputs: Iterable[int]) -> None:
    await add_inputs(starting, inputs)
    await starting.publish()


def play(story: Callable[[Scene], Awaitable[None]]) -> None:
    ran.clear()
    with in_memory_client() as blocking:

        async def scenario(client: AsyncClient) -> None:
            async with asyncio.timeout(60):
                await story(Scene(client, lambda id: Threads(blocking, id, lambda: None)))

        blocking.run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("key", [None, abs])
@pytest.mark.parametrize("kind", [OrderedReader, AsCompletedReader])
def test_units_run_and_are_read_before_the_inputs_end(key: Any, kind: Any) -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.reading(range(3), key=key)
        await scene.run()
        seen: list[int] = []
        following = asyncio.create_task(scene.results(kind, seen))
        while len(seen) < 3:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        await read(starting, range(3, 1500))
        await scene.run()
        assert not following.done()
        await add_inputs(starting, [1500])
        assert (await starting.end())[1].total == 1501
        await scene.run()
        assert sorted(await following, reverse=True) == [-n for n in range(1501)]

    play(story)
    assert sorted(ran) == [*range(1501)]


@pytest.mark.slow
def test_the_timer_publishes_an_input_while_the_next_one_is_awaited() -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.program()
        starting.publish_from(0.0)
        starting.add(7)
        while await BatchCatalog(scene.client).find("a") is None:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        await scene.run()
        progress = await starting.progress()
        assert (progress[:3], progress.reading, progress.finished) == ((1, 0, 1), True, False)
        await starting.close()

    play(story)


def test_the_results_of_a_prefix_outlast_their_program() -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.reading(range(5))
        await scene.run()
        records, spec = await scene.batch()
        selection = await records.selection(spec)
        assert (await progress_of(records, selection, is_reading=True)).trouble == ""
        await starting.close()
        assert await BatchCatalog(scene.client).delete_abandoned_drafts() == 0
        assert (await progress_of(records, selection, is_reading=True)).trouble == NO_READER
        with pytest.raises(BadArgument, match="its input 2 was 2 and is 9"):
            await scene.map([0, 1, 9, 3, 4, 5])
        with pytest.raises(BadArgument, match="it has 5 inputs so far, and 3 is now missing"):
            await scene.map(range(3))
        assert await scene.map(range(8)) == [-n for n in range(8)]

    play(story)
    assert sorted(ran) == [*range(8)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(25))
def test_of_programs_that_read_at_once_only_those_with_one_list_succeed(seed: int) -> None:
    rng = random.Random(seed)
    lists = [[*range(8)], [*range(8)], [*range(rng.choice((5, 8, 11)))], [*range(8)]]
    lists[3][rng.randrange(8)] = rng.choice((99, 7))

    async def program(scene: Scene, inputs: list[int]) -> list[int] | None:
        starting = await scene.program()
        try:
            for each in inputs:
                starting.add(each)
                await rng.choice((starting.flush, starting.publish, lambda: asyncio.sleep(0)))()
            await starting.end()
        except BadArgument as error:
            assert "started with different inputs" in str(error)  # noqa: PT017
            return None
        finally:
            await starting.close()
        return inputs

    async def story(scene: Scene) -> None:
        accepted = [*filter(None, await asyncio.gather(*(program(scene, each) for each in lists)))]
        assert accepted
        assert all(each == accepted[0] for each in accepted)
        assert await scene.map(accepted[0]) == [-n for n in accepted[0]]

    play(story)


def test_a_list_that_was_sealed_takes_no_more_inputs() -> None:
    async def story(scene: Scene) -> None:
        longer = await scene.reading(range(3))
        assert await scene.map(range(3)) == [0, -1, -2]
        await read(longer, [3])
        with pytest.raises(BadArgument, match="it has 3 inputs, and 3 comes after them"):
            await longer.end()
        assert await scene.map(range(3)) == [0, -1, -2]

    play(story)
    assert sorted(ran) == [0, 1, 2]


def test_new_keys_run_ahead_and_leave_the_earlier_list_whole() -> None:
    async def story(scene: Scene) -> None:
        await scene.map([1, 2, 3], key=abs)
        starting = await scene.reading([4, 3, 5], key=abs)
        await scene.run()
        await starting.close()
        assert (sorted(ran), await scene.results()) == ([1, 2, 3, 4, 5], [-1, -2, -3])
        assert await scene.map([5, 4, 1], key=abs) == [-5, -4, -1]
        assert not (await scene.batch())[1].is_growing

    play(story)
    assert len(ran) == 5


def test_other_code_that_may_be_refused_does_not_run_early() -> None:
    async def story(scene: Scene) -> None:
        await scene.map([1], key=abs)
        _, before = await scene.batch()
        starting = await scene.reading([2, 1], key=abs, source="new", if_changed="raise")
        with pytest.raises(BadArgument, match="a different version computed 1 result"):
            await starting.end()
        assert (await scene.batch())[1] == before

    play(story)


@pytest.mark.parametrize(
    ("fields", "error"), [({"is_cancelled": True}, JobCancelled), ({"paused": "!"}, JobPaused)]
)
def test_later_inputs_do_not_undo_a_cancel_or_a_pause(fields: dict[str, Any], error: Any) -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.reading([0])
        await scene.change(**fields)
        with pytest.raises(error):
            await read(starting, [1])
        assert (await starting.end())[1].is_stopped
        assert await scene.map([0, 1]) == [0, -1]

    play(story)


def test_endless_inputs_meet_a_limit_and_are_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(iterables, "MAX_INPUTS", 10)

    async def story(scene: Scene) -> None:
        starting = await scene.reading(range(4), limit=InputLimit(itertools.count()))
        with pytest.raises(BadArgument, match=r"not end after 10 inputs.* use a queue"):
            await add_inputs(starting, itertools.count(4))
        await starting.close()
        assert (await scene.batch())[1].is_cancelled
        assert len(await scene.map(range(20), limit=InputLimit(itertools.count(), 0))) == 20

    play(story)


def test_only_inputs_without_a_length_have_a_limit_of_their_own() -> None:
    InputLimit([b""]).count(iterables.MAX_BYTES + 1)
    with pytest.raises(BadArgument, match="not end after 2 GiB"):
        InputLimit(each for each in ()).count(iterables.MAX_BYTES + 1)
    with pytest.raises(BadArgument, match="max_inputs=-1"):
        InputLimit([], -1)


@pytest.mark.slow
@pytest.mark.parametrize("is_open", [False, True])
def test_a_batch_can_be_given_keys_and_keeps_its_results(is_open: bool) -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.reading(range(1200))
        if not is_open:
            await starting.end()
        await scene.run()
        with pytest.raises(BadArgument, match="fails on its stored input 0: ZeroDivisionError"):
            await scene.map([1], key=lambda number: 1 / number)
        with pytest.raises(BadArgument, match="the same for its stored inputs 0 and 1100"):
            await scene.map([1], key=lambda number: number % 1100)
        with pytest.raises(BadArgument, match="inputs 0 and 1 have the same key"):
            await scene.map([1, -1], key=abs, listed=[1, -1])
        assert not (await scene.batch())[1].is_keyed
        inputs = [5000, *range(1199, 7, -1)]
        assert await scene.map(inputs, key=str) == [-n for n in inputs]
        with pytest.raises(BadArgument, match="was started with key="):
            await scene.map(range(1200))
        if is_open:
            with pytest.raises(BadArgument, match="was started with key="):
                await read(starting, [1200])

    play(story)
    assert sorted(ran) == [*range(1200), 5000]


def test_a_map_that_is_refused_for_its_code_adds_no_keys() -> None:
    async def story(scene: Scene) -> None:
        await scene.map([1])
        with pytest.raises(BadArgument, match="a different version computed 1 result"):
            await scene.map([1], key=abs, source="new", if_changed="raise")
        assert await scene.map([1]) == [-1]

    play(story)


def test_the_next_program_finishes_the_keys_of_one_that_died(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    put_input_digests = InputRecords.put_digests

    async def only_the_first(records: InputRecords, first: int, digests: bytes) -> None:
        if first:
            raise ConnectionAbortedError
        await put_input_digests(records, first, digests)

    async def story(scene: Scene) -> None:
        await scene.map(range(2100))
        with monkeypatch.context() as patch:
            patch.setattr(InputRecords, "put_digests", only_the_first)
            with pytest.raises(ConnectionAbortedError):
                await scene.map([], key=str)
        assert await scene.results() == [-n for n in range(2100)]
        assert await scene.map([2099, 3, 1000], key=str) == [-2099, -3, -1000]

    play(story)
    assert len(ran) == 2100


def test_a_reader_has_the_positions_of_keyed_inputs_that_came_later() -> None:
    async def story(scene: Scene) -> None:
        starting = await scene.reading([7], key=abs)
        await scene.run()
        reading = OrderedReader(*await scene.batch())
        assert [reading.position_of(unit) for unit, _ in await reading.next()] == [0]
        await read(starting, [8])
        await scene.run()
        assert [reading.position_of(unit) for unit, _ in await reading.next()] == [1]
        await starting.close()

    play(story)
