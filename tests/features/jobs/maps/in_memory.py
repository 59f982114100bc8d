"""A cluster in this process for batches: the real records and worker, with a real state machine."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from unittest import mock

import msgspec

from raycons.features.jobs.maps.code.functions import serialize_function
from raycons.features.jobs.maps.core.planner import RunPlanner
from raycons.features.jobs.maps.inputs.digests import InputHasher
from raycons.features.jobs.maps.inputs.matching import InputMatcher
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.outcomes import decode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords, Throughput
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import loads
from tests.runtime.client.cluster import ADDRESSES, Cluster


class Killed(SystemExit):
    """Ends the worker in the middle of a unit, as Ray does."""

    ray_terminate_msg = "out of memory"


@contextmanager
def in_memory_client(**settings: Any) -> Iterator[BlockingClient]:
    """A client of a new cluster."""
    cluster = Cluster()
    cluster.version = 3
    chosen = ClientSettings(**settings)

    async def connect() -> AsyncClient:
        return AsyncClient(cluster.transport, ADDRESSES, None, chosen)

    client = BlockingClient(connect, chosen)
    try:
        yield client
    finally:
        client.close()


def serialized_function(function: Callable[[Any], Any], spec: BatchSpec | None = None) -> bytes:
    """A function without the text of all tests, which this process has imported."""
    with mock.patch("raycons.features.jobs.maps.code.functions.user_modules", tuple):
        return serialize_function(function, (), spec).data


def create_batch(
    client: BlockingClient,
    name: str,
    function: Callable[[Any], Any],
    inputs: Sequence[Any],
    attempts: int = 1,
    per_key: int = 7,
    **options: Any,
) -> str:
    """Store a batch; returns its identity."""
    wanted = BatchSpec(name, len(inputs), attempts, **options)
    code = serialized_function(function, wanted)

    async def store(client: AsyncClient) -> str:
        batches = BatchCatalog(client)
        async with AsyncLease(client.coordinator.leases, 10.0, None) as lease:
            draft = await batches.begin_draft(lease)
            await draft.put_throughput(Throughput())
            matcher, hasher = InputMatcher(draft, is_keyed=False), InputHasher(None)
            for first in range(0, len(inputs), per_key):
                await matcher.add_inputs(map(hasher.digest_input, inputs[first : first + per_key]))
                await matcher.end()
            packed = await draft.pack_separately(code)
            spec = msgspec.structs.replace(wanted, function=packed)
            assert await batches.commit_draft(draft, spec)
            return draft.id

    return client.run(store)


async def add_inputs(starting: BatchStarter, inputs: Iterable[Any]) -> None:
    """Give a start its next inputs."""
    for each in inputs:
        starting.add(each)
    await starting.flush()


def run_all(client: BlockingClient, id: str, total: int) -> None:
    """Run what is left of a batch, with one worker."""
    pages = client.run(lambda client: BatchRecords(client, id).results.pages())
    missing = UnitSelection([(0, total)]).without(
        {page: each.recorded for page, each in pages.items()}
    )
    _, spec = client.run(lambda client: BatchRecords(client, id).read_spec())
    planner, worker = RunPlanner(spec.run_options, slots=1), BatchWorker(client, id)
    planner.replan(missing, spec.run_options)
    while run := planner.next_run(0.0):
        planner.finished(run, worker.execute(run), 0.0)
    assert planner.is_done


def results(client: BlockingClient, id: str) -> list[Any]:
    """What the units returned or raised, up to the first one without a result."""

    async def read(client: AsyncClient) -> list[Any]:
        records = BatchRecords(client, id)
        found: list[Any] = []
        while some := await records.results.records_from(len(found)):
            for result in [result for record in some for result in record.results]:
                decode = decode_failure if result.failed else loads
                found.append(decode(await records.unpack(result.data)))
        return found

    return client.run(read)
