"""The clients of a run: writers with a ledger, recorded clients, holders of locks, workloads."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Sequence

from raycons.errors import RayconsError
from raycons.lab.chaos.ledger import Ledger
from raycons.lab.chaos.recorded_clients import RECORDED_CLIENTS, RecordedClients
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.selftest.chaos.coordination import HOLDERS, LockWorkload
from raycons.selftest.chaos.timeline import Timeline
from raycons.selftest.chaos.workloads.contract import FeatureWorkload

WRITERS = 16
WRITE_INTERVAL_S = 0.02  # between two writes of a writer; it limits how many the audit must read
PAUSE_S = 0.1  # after a write that was not acknowledged


class Workload:
    """All clients of a run.

    Args:
        target: the cluster.
        ledger: the writers' record.
        recorded clients: the recorded clients.
        coordination: the clients with locks and a watch, if the protocol has a log.
        workloads: the clients of other features.
    """

    def __init__(
        self,
        target: ClusterUnderTest,
        ledger: Ledger,
        recorded_clients: RecordedClients,
        coordination: LockWorkload | None = None,
        workloads: Sequence[FeatureWorkload] = (),
    ) -> None:
        self.timeline = Timeline()
        self._target = target
        self._ledger = ledger
        self._recorded_clients = recorded_clients
        self._coordination = coordination
        self._workloads = workloads
        self._stopping = False

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run all clients until the end of the block; each then finishes its current operation."""
        async with asyncio.TaskGroup() as group:
            for client in range(WRITERS):
                group.create_task(self._write(client))
            for client in range(RECORDED_CLIENTS):
                group.create_task(
                    self._recorded_clients.run(self._target.workload_kv, client, self._is_over)
                )
            if self._coordination is not None:
                for client in range(HOLDERS):
                    group.create_task(self._coordination.hold(client, self._is_over))
                group.create_task(self._coordination.write(self._is_over))
                group.create_task(self._coordination.watch())
            for workload in self._workloads:
                group.create_task(workload.run(self._is_over))
            try:
                yield
            finally:
                self._stopping = True

    def _is_over(self) -> bool:
        return self._stopping

    async def _write(self, client: int) -> None:
        while not self._stopping:
            issued = time.monotonic()
            try:
                done = await self._ledger.write(self._target.cluster, client)
            except RayconsError:
                done = False  # the ledger records it as unknown
            if done:
                self.timeline.acknowledged(issued, time.monotonic())
            await asyncio.sleep(WRITE_INTERVAL_S if done else PAUSE_S)
