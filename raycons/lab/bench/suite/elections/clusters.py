"""Measures elections and failovers on real clusters.

The default cluster starts with its first case and runs until the suite ends. A cluster with other
timeouts runs only for a round, because its elections would disturb other measurements.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from types import TracebackType
from typing import Self

import numpy as np

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.availability.node_failures import lose_nodes
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.runs import FailoverReport, failover_report, write_operation
from raycons.lab.bench.suite.elections.cases import DEFAULT_SHAPE, ElectionCase, FailoverCase
from raycons.lab.bench.suite.elections.timeline import record_acknowledgements
from raycons.lab.bench.suite.runner import Measurement

VALUE_BYTES = 64


class ElectionRunner:
    """The clusters for these cases, in the Ray that this process has joined."""

    def __init__(self) -> None:
        self._running = contextlib.AsyncExitStack()
        self._usual: AsyncCluster | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._running.__aexit__(kind, error, traceback)

    async def measure_elections(self, planned: ElectionCase) -> Measurement:
        """Measure a round of trials.

        Raises ClusterError if service did not return, or if the fault is not possible.
        """
        if planned.fault == "node":
            return summarize_round(await _lose_nodes(planned))
        async with self._cluster(planned.shape) as cluster:
            report = await failover_report(
                cluster, fault=planned.fault, count=planned.trials, progress=lambda done: None
            )
        return summarize_round(report)

    async def measure_failover(self, planned: FailoverCase) -> Measurement:
        """Measure one failover."""
        async with self._cluster(planned.shape) as cluster:
            faults = LeaderFaultInjector(cluster, planned.fault, planned.shape.replicas)
            return await record_acknowledgements(
                write_operation(cluster, VALUE_BYTES),
                faults,
                before_s=planned.before_s,
                after_s=planned.after_s,
            )

    @contextlib.asynccontextmanager
    async def _cluster(self, shape: Shape) -> AsyncIterator[AsyncCluster]:
        if shape != DEFAULT_SHAPE:
            async with throwaway_cluster(shape, "suite") as cluster:
                yield cluster
            return
        if self._usual is None:
            starting = throwaway_cluster(shape, "suite")
            self._usual = await self._running.enter_async_context(starting)
        yield self._usual


async def _lose_nodes(planned: ElectionCase) -> FailoverReport:
    """Run the trials in another process, because they need a Ray of their own."""
    if "RAY_ADDRESS" in os.environ:
        raise ClusterError(
            "a measurement never ends nodes of the Ray at RAY_ADDRESS; on a host of your own,"
            " `raycons bench failover --fault node` starts a Ray for that"
        )
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        losing = pool.submit(lose_nodes, planned.shape, planned.trials)
        return await asyncio.wrap_future(losing)


def summarize_round(report: FailoverReport) -> Measurement:
    """A round's figures: the median of each part, without unknown parts."""
    whole = report.failover_ms
    parts = {
        "detection_ms": report.detection_ms,
        "election_ms": report.election_ms,
        "first_commit_ms": report.first_commit_ms,
    }
    return Measurement(
        figures={
            "p50_ms": whole.p50,
            "max_ms": whole.max,
            **{name: part.p50 for name, part in parts.items() if part is not None},
            "restless_percent": round(100 * report.restless / report.trials, 1),
        },
        samples=np.array(whole.samples) / 1e3,
    )
