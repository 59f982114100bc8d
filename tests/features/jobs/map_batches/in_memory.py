"""Whole jobs in this process: the real start, scheduler, worker and folder, without Ray."""

import asyncio
import pickle
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from raycons.features.api.file_batches import FileBatches
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import RunStart
from raycons.features.jobs.maps.core.streaks import Replacement
from raycons.features.jobs.maps.running.contract import WorkerDied
from raycons.features.jobs.maps.running.dispatcher import Dispatcher
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import Killed, in_memory_client


class Threads:
    """An `Executor` with one worker, which is a thread. `Killed` ends it."""

    shortage = ""
    has_single_calls = False
    draining: frozenset[str] = frozenset()

    def __init__(self, client: BlockingClient, id: str) -> None:
        self.starts: dict[int, RunStart] = {}
        self._client, self._id = client, id
        self._workers: dict[int, BatchWorker] = {}  # by code
        self._busy = asyncio.Lock()

    async def slots(self, spec: BatchSpec) -> int:
        return 1

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        def work() -> RunReport:
            workers = self._workers
            if spec.code not in workers:
                workers[spec.code] = BatchWorker(self._client, self._id)
            try:
                return workers[spec.code].execute(run)
            except Killed:
                del workers[spec.code]
                raise WorkerDied("out of memory") from None

        async with self._busy:
            return await asyncio.to_thread(work)

    async def finish(self, spec: BatchSpec) -> Ending:
        return await asyncio.to_thread(pickle.loads(spec.last_step), self._client, self._id, spec)

    def ask_for(self, slots: int, spec: BatchSpec) -> None:
        """There is no autoscaler."""

    def has_begun(self, run: Run) -> None:
        """Each run has its thread."""

    def kill(self, run: Run) -> None:
        """Threads cannot be ended."""

    def replace(self, replacement: Replacement) -> None:
        self._workers = {}

    def stop(self) -> None:
        """Threads cannot be ended."""


class MemoryCluster(FileBatches):
    """What a `Cluster` offers for jobs over files."""

    def __init__(self, client: BlockingClient) -> None:
        self._client, self._cluster = client, mock.Mock()
        self._cluster.name = ""  # see `BatchStarter`


@contextmanager
def memory_cluster() -> Iterator[MemoryCluster]:
    """A new cluster with its coordinator."""

    async def coordinate(own: AsyncClient) -> asyncio.Task[None]:
        def scheduler(id: str, spec: BatchSpec) -> BatchScheduler:
            return BatchScheduler(own, id, spec, Threads(client, id))

        return asyncio.create_task(Dispatcher(own, "", scheduler, tuple).run())

    async def end(_: Any) -> None:
        coordinator.cancel()
        await asyncio.wait([coordinator])

    with (
        in_memory_client() as client,
        mock.patch("raycons.features.jobs.maps.code.functions.user_modules", tuple),
        mock.patch("raycons.features.jobs.maps.opening.start_coordinator"),
        mock.patch("raycons.features.jobs.maps.opening.ensure_coordinator"),
        mock.patch("raycons.features.jobs.maps.opening.this_job", return_value=""),
        mock.patch("raycons.features.jobs.maps.handle.ensure_coordinator"),
        mock.patch("raycons.features.jobs.maps.handle.ensure_job_coordinator", return_value=""),
        mock.patch("raycons.features.jobs.maps.handle.this_job", return_value=""),
        mock.patch("raycons.features.jobs.maps.bar.LogDisplay.every_s", 0.005),
        mock.patch("raycons.features.jobs.maps.running.rows.EVERY_S", 0.005),
        mock.patch(
            "raycons.features.jobs.map_batches.starting._workers",
            lambda spec: (spec.parallel or 1, False),
        ),
    ):
        coordinator = client.run(coordinate)
        try:
            yield MemoryCluster(client)
        finally:
            client.run(end)
