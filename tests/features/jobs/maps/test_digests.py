"""With keys, the inputs of a batch can change: what has run keeps its result, and the rest runs."""

import asyncio
import importlib
import random
from collections import Counter
from collections.abc import Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.maps.inputs.digests import InputHasher
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.input_records import InputRecords
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec, InputsReplaced
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import dumps, loads
from tests.features.jobs.maps.in_memory import add_inputs, in_memory_client, serialized_function
from tests.features.jobs.maps.test_scheduler import Threads, units_of

Page = tuple[str, Any]  # its name, which is the key, and its content

ran: Counter[str] = Counter()  # a global, so that the pickled function counts here


def read(page: Page) -> Page:
    """A unit."""
    ran[page[0]] += 1
    return page[0], page[1]


async def begun(client: AsyncClient) -> BatchStarter:
    function = serialized_function(read)
    starting = BatchStarter(client, BatchSpec("a", 0), function, lambda page: page[0])
    await starting.begin()
    return starting


async def start(client: AsyncClient, pages: Sequence[Page]) -> tuple[str, BatchSpec]:
    starting = await begun(client)
    try:
        await add_inputs(starting, pages)
        return await starting.end()
    finally:
        await starting.close()


def finished(client: BlockingClient, pages: Sequence[Page]) -> list[Page]:
    """Start a batch with these pages, run it to its end, and return its results."""

    async def conduct(client: AsyncClient) -> list[Page]:
        task = asyncio.create_task(BatchScheduler(client, id, spec, executor).run())
        results: list[Page] = []
        async with asyncio.timeout(20):
            reading = OrderedReader(BatchRecords(client, id), spec)
            while answers := await reading.next():
                results += [loads(result.data[1:]) for _, result in answers]
        task.cancel()
        return results

    id, spec = client.run(lambda client: start(client, pages))
    executor = Threads(client, id, lambda: None)
    return client.run(conduct)


@pytest.mark.slow
def test_new_inputs_run_and_vanished_ones_are_left_out() -> None:
    ran.clear()
    pages = [(f"page {n}", n) for n in range(1200)]
    with in_memory_client() as client:
        assert finished(client, pages) == pages
        changed = pages[100:] + [(f"new {n}", n) for n in range(50)]
        random.Random(1).shuffle(changed)
        assert finished(client, changed) == changed
    assert set(ran.values()) == {1}
    assert len(ran) == 1250


def test_a_shorter_list_loses_no_results() -> None:
    ran.clear()
    pages = [(f"page {n}", n) for n in range(30)]
    with in_memory_client() as client:
        for some in (pages, pages[:3], pages[::-1]):
            assert finished(client, some) == some
    assert set(ran.values()) == {1}


def test_an_input_with_another_content_runs() -> None:
    ran.clear()
    pages = [(f"page {n}", "text") for n in range(30)]
    edited = [*pages[:7], ("page 7", "edited"), *pages[8:]]
    with in_memory_client() as client:
        for some in (pages, edited, pages):
            assert finished(client, some) == some
    assert ran == Counter([name for name, _ in pages] + ["page 7"])


def test_the_same_content_in_other_bytes_does_not_run_again() -> None:
    ran.clear()
    words = [f"word {n}" for n in range(50)]
    with in_memory_client() as client:
        for order in (words, words[::-1]):
            finished(client, [("page", (dict.fromkeys(order), float("nan")))])
    assert ran == {"page": 1}


def test_a_file_that_was_stored_under_its_earlier_path_does_not_run_again() -> None:
    ran.clear()
    pages = [("page", File("s3://in/page", 5, "etag"))]
    with in_memory_client() as client:
        with pytest.MonkeyPatch.context() as patch:  # as in 0.10.0
            patch.setattr(
                File, "__module__", importlib.import_module("raycons.sources.file").__name__
            )
            assert b"raycons.sources.file" in dumps(pages)
            finished(client, pages)
        assert finished(client, pages) == pages
    assert ran == {"page": 1}


def test_a_start_writes_what_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    stored: list[int] = []
    original = InputRecords.add

    async def add_inputs(
        self: BatchRecords, first: int, inputs: list[bytes], *rest: Any, **named: Any
    ) -> bool:
        stored.append(len(inputs))
        return await original(self, first, inputs, *rest, **named)

    monkeypatch.setattr(InputRecords, "add", add_inputs)
    pages = [(f"page {n}", n) for n in range(2500)]
    with in_memory_client() as client:
        first = client.run(lambda client: start(client, pages))
        assert stored == [1000, 1000, 500]
        assert client.run(lambda client: start(client, pages)) == first
        client.run(lambda client: start(client, [*pages[10:], ("new", 1)]))
        assert stored[3:] == [1]


def test_a_start_goes_on_after_a_killed_one() -> None:
    async def killed(client: AsyncClient) -> int:
        await start(client, pages[:5])
        starting = await begun(client)
        await add_inputs(starting, pages)  # stores the first 1,000 of the new ones
        id, _ = await start(client, pages)
        return len([each async for each in AsyncKv(client).scan(DATA + id.encode() + b"/in/")])

    pages = [(f"page {n}", n) for n in range(1500)]
    with in_memory_client() as client:
        assert client.run(killed) == 3


def test_programs_that_add_the_same_inputs_share_them() -> None:
    async def scenario(client: AsyncClient) -> None:
        for pages in ([("a", 1), ("b", 2)], [("b", 2), ("c", {1, 2}), ("d", 4)]):
            one, two = await begun(client), await begun(client)
            await add_inputs(one, pages)
            await add_inputs(two, [*pages, ("e", 5)])
            (id, first), (same, second) = await one.end(), await two.end()
            assert id == same
            units = [
                (await BatchRecords(client, id).selection(each)).units for each in (first, second)
            ]
            assert units[0] == units[1][:-1]
            for each in (one, two):
                await each.close()
            assert (
                len({entry.key.split(b"/")[3] async for entry in AsyncKv(client).scan(DATA)}) == 1
            )

    with in_memory_client() as client:
        client.run(scenario)


def test_readers_learn_that_their_inputs_have_vanished(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.01)
    pages = [(f"page {n}", n) for n in range(5)]

    async def scenario(client: AsyncClient) -> None:
        id, spec = await start(client, pages[:4])
        records = BatchRecords(client, id)
        readings = [
            asyncio.create_task(units_of(kind(records, spec)))
            for kind in (OrderedReader, AsCompletedReader)
        ]
        await start(client, pages[::-1])  # has the others, too
        await asyncio.sleep(0.05)
        assert not any(each.done() for each in readings)
        await start(client, pages[1:])
        for reading in readings:
            with pytest.raises(InputsReplaced, match="without some of these inputs"):
                await reading

    with in_memory_client() as client:
        client.run(scenario)


def test_a_long_selection_is_stored_apart_and_replaced() -> None:
    async def scenario(client: AsyncClient) -> int:
        for seed in range(3):
            random.Random(seed).shuffle(pages)
            id, _ = await start(client, pages)
        _, spec = await BatchRecords(client, id).read_spec()
        assert len(spec.selection) < 100
        selection = await BatchRecords(client, id).selection(spec)
        assert sorted(selection.units) == [*range(1000)]
        long = AsyncKv(client).scan(DATA + id.encode() + b"/long/")
        return len({entry.key.split(b"/")[5] async for entry in long})

    pages = [(f"page {n}", n) for n in range(1000)]
    with in_memory_client() as client:
        assert client.run(scenario) == 1


def test_keys_are_unique_and_stable() -> None:
    same = InputHasher(lambda value: value)
    with pytest.raises(BadArgument, match="inputs 0 and 1 have the same key, 'a'"):
        [*map(same.digest_input, ["a", "a"])]
    with pytest.raises(BadArgument, match="return a string, a number"):
        [*map(same.digest_input, [object()])]
    for one, other in ((Path("a/b"), "a/b"), (np.int64(7), 7), (np.str_("c"), "c")):
        with pytest.raises(BadArgument, match="have the same key"):
            [*map(same.digest_input, [one, other])]


def test_a_batch_keeps_its_keys() -> None:
    async def start_without(client: AsyncClient) -> None:
        await BatchStarter(client, BatchSpec("a", 0), serialized_function(read)).begin()

    with in_memory_client() as client:
        client.run(lambda client: start(client, [("a", 1)]))
        with pytest.raises(BadArgument, match="was started with key=, so pass it again"):
            client.run(start_without)


def test_a_handle_keeps_its_inputs_and_the_store_one_function() -> None:
    pages = [(f"page {n}", n) for n in range(1000)]

    async def story(client: AsyncClient) -> None:
        await start(client, pages)
        id, reversed_ = await start(client, pages[::-1])  # whose selection is long
        kv, sizes = AsyncKv(client), set()
        for number in range(3):
            starting = BatchStarter(
                client, BatchSpec("a", 0), bytes([number]) * 5000, itemgetter(0)
            )
            await starting.begin()
            await add_inputs(starting, [("new", 0), *pages[::-1]])
            await starting.end()
            sizes.add(len(await kv.range(prefix=DATA)))
        assert len(sizes) == 1
        assert (await BatchRecords(client, id).selection(reversed_)).total == 1000

    with in_memory_client() as client:
        client.run(story)
