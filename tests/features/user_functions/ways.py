"""Each way in which raycons calls a function of the user, on a cluster in this process."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any, NamedTuple

from raycons.features.jobs.maps.running.remote_code import unwrap_remote
from raycons.features.jobs.maps.storage.outcomes import describe_failure
from raycons.features.once.blocking import Once
from raycons.features.once.handle import AsyncOnce
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import codec_named
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, results, run_all
from tests.features.queues.test_work_queues import Office


class Failed(NamedTuple):
    """Stands for the result of an input whose attempts are used up."""

    error: str


# It takes the function, the inputs and options, and returns a result for each input.
Way = Callable[..., list[Any]]


def mapped(function: Any, inputs: Sequence[Any], at_most: float = 0.0, **options: Any) -> list[Any]:
    code = unwrap_remote(function).code
    with in_memory_client() as client:
        id = create_batch(client, "a", code, inputs, at_most_s=at_most, **options)
        run_all(client, id, len(inputs))
        found = results(client, id)
    return [Failed(describe_failure(it)[0]) if isinstance(it, Exception) else it for it in found]


def blocking_client(office: Office) -> closing[BlockingClient]:
    async def connect() -> AsyncClient:
        return office.connect()

    return closing(BlockingClient(connect))


def worked(
    function: Any,
    inputs: Sequence[Any],
    attempts: int = 1,
    at_most: float | None = None,
    **options: Any,
) -> list[Any]:
    with blocking_client(Office()) as client:
        codec = codec_named("cloudpickle")
        terms: dict[str, Any] = {"attempts": attempts, "at_most": at_most}
        queue = Queue(client, QueueOperationBuilder("jobs", codec, client.settings, **terms))
        tickets = [queue.put(each) for each in inputs]
        try:
            queue.work(function, timeout=0, **options)
        except Exception:
            assert [each.deliveries for each in queue.items()] == [0] * len(inputs)
            raise
        failed = {each.id: Failed(each.error) for each in queue.failed()}
        return [failed.get(each.id) or each.result(timeout=0) for each in tickets]


def worked_in_asyncio(
    function: Any,
    inputs: Sequence[Any],
    attempts: int = 1,
    at_most: float | None = None,
    **options: Any,
) -> list[Any]:
    async def main() -> list[Any]:
        office = Office()
        queue = office.queue(attempts=attempts, at_most=at_most)
        try:
            tickets = [await queue.put(each) for each in inputs]
            try:
                await queue.work(function, timeout=0, **options)
            except Exception:
                assert [each.deliveries for each in await queue.items()] == [0] * len(inputs)
                raise
            failed = {each.id: Failed(each.error) for each in await queue.failed()}
            return [failed.get(each.id) or await each.result(timeout=0) for each in tickets]
        finally:
            await office.clients[0].close()

    return asyncio.run(main())


def stepped(function: Any, inputs: Sequence[Any]) -> list[Any]:
    with blocking_client(Office()) as client:
        once = Once(client, "cluster")
        first = [once(str(each), function, each) for each in inputs]
        assert [once(str(each), function, object()) for each in inputs] == first, "as it was stored"
        return first


def stepped_in_a_notebook(function: Any, inputs: Sequence[Any]) -> list[Any]:
    async def cell() -> list[Any]:
        return stepped(function, inputs)

    return asyncio.run(cell())


def stepped_in_asyncio(function: Any, inputs: Sequence[Any]) -> list[Any]:
    async def main() -> list[Any]:
        client = Office().connect()
        try:
            return [await AsyncOnce(client)(str(each), function, each) for each in inputs]
        finally:
            await client.close()

    return asyncio.run(main())


MAPS: dict[str, Way] = {"map": mapped, "map, side by side": partial(mapped, concurrency=2)}
QUEUES: dict[str, Way] = {
    "work": worked,
    "work, side by side": partial(worked, concurrency=2),
    "aio work": worked_in_asyncio,
    "aio work, side by side": partial(worked_in_asyncio, concurrency=2),
}
STEPS: dict[str, Way] = {
    "once": stepped,
    "once in a notebook": stepped_in_a_notebook,
    "aio once": stepped_in_asyncio,
}
WORKERS = MAPS | QUEUES
