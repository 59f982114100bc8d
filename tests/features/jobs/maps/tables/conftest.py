"""Batches with a real handle, in a cluster in this process."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raycons.features.jobs.maps.blocking import Job
from raycons.features.jobs.maps.core.planner import RunPlanner
from raycons.features.jobs.maps.handle import ResultOptions
from raycons.features.jobs.maps.inputs.iterables import Key, key_function, parameter_names, zipped
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import add_inputs, in_memory_client, serialized_function


def same(value: Any) -> Any:
    return value


class Maps:
    """As `cluster.map`, with one worker in this thread."""

    def __init__(self, client: BlockingClient) -> None:
        self.client = client

    def __call__(
        self,
        function: Callable[..., Any],
        *iterables: Any,
        key: Key = None,
        code: str = "first",
        only: list[tuple[int, int]] | None = None,
        batch_size: int = 0,
        **reader: Any,
    ) -> Job[Any]:
        """`only` these chains of units run. `code` stands for the version of the function."""
        parameters = parameter_names(function, len(iterables))
        wanted = BatchSpec("a", 0, source=code, parameters=parameters, batch_size=batch_size)

        async def start(client: AsyncClient) -> tuple[str, BatchSpec]:
            stored = serialized_function(function, wanted)
            starting = BatchStarter(client, wanted, stored, key_function(key, len(iterables)))
            await starting.begin()
            try:
                await add_inputs(starting, zipped(iterables))
                return await starting.end()
            finally:
                await starting.close()

        id, spec = self.client.run(start)
        batch: Job[Any] = Job(self.client, "", id, spec, ResultOptions(**reader))
        self.run(batch, only)
        return batch

    def run(self, batch: Job[Any], only: list[tuple[int, int]] | None = None) -> None:
        spec = batch._spec

        async def missing(client: AsyncClient) -> dict[int, int]:
            records = BatchRecords(client, batch._id)
            selection = await records.selection(spec) if only is None else UnitSelection(only)
            return await records.results.missing(selection)

        planner, worker = RunPlanner(spec.run_options, slots=1), BatchWorker(self.client, batch._id)
        planner.replan(self.client.run(missing), spec.run_options)
        while run := planner.next_run(0.0):
            planner.finished(run, worker.execute(run), 0.0)


@pytest.fixture
def maps() -> Iterator[Maps]:
    with in_memory_client(max_value_bytes=20_000) as client:  # so that records are short
        yield Maps(client)
