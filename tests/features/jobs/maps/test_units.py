"""A unit is found by its number or key, with where and in which attempt it has run."""

import asyncio
import os
import pickle
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
import pytest

from raycons.features.jobs.maps.core.timeline import MAX_POINTS, Timeline
from raycons.features.jobs.maps.failures import retry_failures
from raycons.features.jobs.maps.handle import AsyncJob, ResultOptions
from raycons.features.jobs.maps.provenance import CodeVersion, _VersionRecord
from raycons.features.jobs.maps.running import timelines
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.units import UnitReader
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import (
    create_batch,
    in_memory_client,
    run_all,
    serialized_function,
)

calls: Counter[int] = Counter()  # workers find this module in this process


@pytest.fixture
def client() -> Iterator[BlockingClient]:
    calls.clear()
    with in_memory_client() as client:
        yield client


def flaky(number: int) -> int:
    """Unit 3 needs two attempts, and unit 5 three."""
    calls[number] += 1
    if calls[number] < {3: 2, 5: 3}.get(number, 0):
        raise ValueError(f"{number} is odd")
    return -number


def read(client: BlockingClient, id: str, ask: Callable[[UnitReader], Awaitable[Any]]) -> Any:
    async def scenario(client: AsyncClient) -> Any:
        spec = await BatchRecords(client, id).read_full_spec()
        return await ask(UnitReader(AsyncJob(client, "prod", id, spec, ResultOptions())))

    return client.run(scenario)


def retry(client: BlockingClient, id: str, total: int) -> None:
    selection = UnitSelection([(0, total)])
    client.run(lambda it: retry_failures(BatchRecords(it, id), selection))


def test_a_unit_has_its_state_host_and_attempts_also_after_a_retry(client: BlockingClient) -> None:
    id = create_batch(client, "a", flaky, range(20), attempts=2)

    def unit(number: int) -> Any:
        return read(client, id, lambda it: it.unit(number))

    assert (unit(3).state, unit(3).attempts, unit(20)) == ("waiting", 0, None)
    run_all(client, id, 20)
    assert [unit(number).attempts for number in range(2, 7)] == [1, 2, 1, 2, 1]
    done, failed = unit(3), unit(5)
    assert (pickle.loads(done.pickled_input), pickle.loads(done.pickled_result)) == (3, -3)
    assert (done.state, done.host, done.pid) == ("done", socket.gethostname(), os.getpid())
    assert (failed.state, failed.error) == ("failed", "ValueError: 5 is odd")
    assert "in flaky" in failed.traceback
    retry(client, id, 20)
    assert (unit(5).state, unit(5).host) == ("waiting", "")
    run_all(client, id, 20)
    assert (unit(5).state, unit(5).attempts, unit(3)) == ("done", 1, done)


def test_reading_a_unit_does_not_finish_a_change_of_the_code(client: BlockingClient) -> None:
    """That would remove results, also for a dashboard that must change nothing."""
    id = create_batch(client, "a", flaky, range(8))
    run_all(client, id, 8)
    key = DATA + id.encode() + b"/code"
    change = _VersionRecord(CodeVersion("new"), previous=CodeVersion("old"), redo=True)
    client.run(lambda it: AsyncKv(it, "bytes").put(key, msgspec.msgpack.encode(change)))
    before = client.run(lambda it: BatchRecords(it, id).revision())
    unit = read(client, id, lambda it: it.unit(1))
    assert (unit.state, unit.code_version) == ("done", "")
    assert client.run(lambda it: BatchRecords(it, id).revision()) == before


def test_the_latest_results_are_those_stored_last_in_any_page(client: BlockingClient) -> None:
    id = create_batch(client, "a", flaky, range(1002), per_key=500)

    def latest() -> list[int]:
        return [each.number for each in read(client, id, lambda it: it.latest(4))]

    assert latest() == []
    run_all(client, id, 1002)
    assert latest() == [1001, 1000, 999, 998]
    retry(client, id, 1002)
    run_all(client, id, 1002)
    assert latest() == [3, 999, 998, 997]  # unit 5 has failed again


def test_results_of_an_earlier_release_show_without_their_origin(client: BlockingClient) -> None:
    id = create_batch(client, "a", flaky, range(8))
    run_all(client, id, 8)

    async def as_released(reader: UnitReader) -> None:
        keys = reader._records._keys
        await keys.write(
            keys.kv.op.delete_range(prefix=keys.data + kind) for kind in (b"origins/", b"latest")
        )

    read(client, id, as_released)
    assert [each.number for each in read(client, id, lambda it: it.latest(3))] == [7, 6, 4]
    unit = read(client, id, lambda it: it.unit(6))
    assert (unit.state, unit.attempts, unit.host) == ("done", None, "")


def test_a_key_finds_the_present_input_after_the_list_has_changed(client: BlockingClient) -> None:
    def start(inputs: list[tuple[object, str]]) -> str:
        async def scenario(client: AsyncClient) -> str:
            wanted = BatchSpec("a", 0, is_keyed=True)
            starting = BatchStarter(client, wanted, serialized_function(len), lambda it: it[0])
            await starting.begin()
            try:
                for each in inputs:
                    starting.add(each)
                return (await starting.end())[0]
            finally:
                await starting.close()

        return client.run(scenario)

    start([("ada", "old"), ("gone", ""), (7, ""), ("8", ""), (8, "")])
    id = start([(8, ""), (7, ""), ("8", ""), ("ada", "new")])
    asked = [("ada",), ("gone",), ("7", 7), ("8", 8), (8,)]
    found = [read(client, id, lambda it, keys=keys: it.number_of(*keys)) for keys in asked]
    assert found == [3, None, 1, 2, 0]
    unit = read(client, id, lambda it: it.unit(3))
    assert (unit.key, pickle.loads(unit.pickled_input)) == ("ada", ("ada", "new"))


def test_a_timeline_of_any_length_has_few_points_and_all_units() -> None:
    timeline = Timeline()
    for _ in range(5000):
        timeline = timeline.after(2.0, done=6, failed=1)
    assert MAX_POINTS // 2 <= len(timeline.points) <= MAX_POINTS + 1
    assert timeline.points[-1] == (10_000_000, 30_000, 5000)
    assert {rate[1:] for rate in timeline.rates()} == {(3.0, 0.5)}


def test_the_timeline_counts_failures_apart_and_goes_on_in_the_next_scheduler(
    client: BlockingClient,
) -> None:
    id = create_batch(client, "a", flaky, range(20))

    async def record(client_of_loop: AsyncClient) -> Timeline:
        records = BatchRecords(client_of_loop, id)
        recorder, (_, spec) = timelines.TimelineRecorder(records), await records.read_spec()
        await recorder._record(spec, UnitSelection([(0, 20)]))
        await asyncio.to_thread(run_all, client, id, 20)
        await recorder._record(spec, UnitSelection([(0, 20)]))
        return await records.timeline()

    assert client.run(record).points[-1][1:] == (18, 2)
    retry(client, id, 20)
    assert client.run(record).points[-1][1:] == (19, 3)
