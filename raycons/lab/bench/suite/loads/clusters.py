"""Measures a suite's loads on real clusters.

A cluster starts with its first case and runs until the suite ends. Each idle cluster takes a few
percent of a core, which affects all cases equally.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Self

import numpy as np

from raycons.aio import AsyncCluster
from raycons.cluster.runtime.connecting import join_or_start_ray
from raycons.config import KIB, WITH_A_LOG
from raycons.errors import ClusterError
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.workload import closed_loop, open_loop
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.processes import ClientProcessPool
from raycons.lab.bench.suite.loads.table import RecordTable
from raycons.lab.bench.suite.runner import Measurement, failure_reason

# From this size of values on, old revisions are dropped after each round: a cluster keeps the last
# 100,000 by default, which would be gigabytes.
LARGE_VALUE_BYTES = 4 * KIB


class LoadRunner:
    """The clusters of a suite, in the Ray that this process joins; they end with the context."""

    def __init__(self) -> None:
        self._running = contextlib.AsyncExitStack()
        self._clusters: dict[Shape, AsyncCluster] = {}
        self._failures: dict[Shape, str] = {}
        self._tables: dict[tuple[Shape, int], RecordTable] = {}
        self._processes: dict[Shape, ClientProcessPool] = {}

    async def __aenter__(self) -> Self:
        """Join Ray. Raises ClusterError if Ray does not answer or refuses this process."""
        await asyncio.get_running_loop().run_in_executor(None, join_or_start_ray)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._running.__aexit__(kind, error, traceback)

    async def measure(self, planned: LoadCase, number: int) -> Measurement:
        """Measure round `number` of a case.

        Raises the errors of a cluster's start and of operations, and ClusterError if no operation
        completed in time.
        """
        table = await self._table(planned.shape, planned.value_bytes)
        if planned.processes:
            measured = await self._from_processes(planned, number)
        else:
            operations = table.operations(planned.mix, seed=number)  # equal for all cases
            measured = await (self._closed_loop if planned.clients else self._open_loop)(
                planned, operations
            )
        if planned.value_bytes >= LARGE_VALUE_BYTES and planned.shape.protocol in WITH_A_LOG:
            await table.compact()
        return measured

    async def _closed_loop(
        self, planned: LoadCase, operations: Callable[[int], Awaitable[object]]
    ) -> Measurement:
        load = await closed_loop(
            operations,
            clients=planned.clients,
            seconds=planned.seconds,
            warm_up_s=planned.warm_up_s,
        )
        return measurement(load.latencies_s, operations_per_second=load.operations_per_second)

    async def _from_processes(self, planned: LoadCase, number: int) -> Measurement:
        """Run a closed loop with clients in several other processes."""
        if planned.shape not in self._processes:
            cluster = await self.cluster(planned.shape)
            self._processes[planned.shape] = self._running.enter_context(
                ClientProcessPool(cluster.name)
            )
        loads = await self._processes[planned.shape].load(planned, seed=number)
        return measurement(
            np.concatenate([load.latencies_s for load in loads]),
            operations_per_second=sum(load.operations_per_second for load in loads),
        )

    async def _open_loop(
        self, planned: LoadCase, operations: Callable[[int], Awaitable[object]]
    ) -> Measurement:
        load = await open_loop(
            operations,
            operations_per_second=planned.operations_per_second,
            seconds=planned.seconds,
            warm_up_s=planned.warm_up_s,
        )
        return measurement(
            load.latencies_s,
            operations_per_second=load.operations_per_second,
            unanswered=load.unanswered,
        )

    async def _table(self, shape: Shape, value_bytes: int) -> RecordTable:
        if (shape, value_bytes) not in self._tables:
            cluster = await self.cluster(shape)
            table = RecordTable(cluster.kv(), value_bytes, cluster.lock)
            await table.fill()
            self._tables[shape, value_bytes] = table
        return self._tables[shape, value_bytes]

    async def cluster(self, shape: Shape) -> AsyncCluster:
        """The cluster with this shape. Raises ClusterError if it does not start."""
        if shape in self._failures:  # each further attempt would take a minute to fail
            raise ClusterError(self._failures[shape])
        if shape not in self._clusters:
            starting = throwaway_cluster(shape, "suite")
            try:
                self._clusters[shape] = await self._running.enter_async_context(starting)
            except Exception as error:
                self._failures[shape] = f"its cluster did not start: {failure_reason(error)}"
                raise ClusterError(self._failures[shape]) from error
        return self._clusters[shape]
