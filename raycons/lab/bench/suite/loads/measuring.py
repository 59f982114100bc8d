"""Measures one load, pooled over its client processes, with its costs and its bottleneck."""

import asyncio
from collections.abc import Sequence, Set
from typing import Any

import numpy as np

from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import ClosedLoopResult, OpenLoopResult
from raycons.lab.bench.suite.latencies import closed_loop_measurement, measurement
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.processes import ClientProcessPool, Measured
from raycons.lab.bench.suite.nodes import bottleneck, node_use
from raycons.lab.bench.suite.probes import Probe
from raycons.lab.bench.suite.runner import Measurement


async def measure_load(
    cluster: AsyncCluster, clients: ClientProcessPool, planned: LoadCase, rate: float
) -> Measurement:
    """Measure connected clients at this rate; 0: in a closed loop."""

    async def probe_after(delay_s: float) -> list[Probe]:
        await asyncio.sleep(delay_s)
        return await clients.probe()

    await clients.probe()  # the first one imports modules
    usage = await read_usage(cluster)
    async with asyncio.TaskGroup() as group:
        # Both are outside of the measurement, but under its load: a backlog drains at another pace.
        before = group.create_task(probe_after(planned.warm_up_s / 2))
        after = group.create_task(probe_after(planned.warm_up_s + planned.seconds))
        parts: Sequence[Measured[Any]]
        if rate:
            parts = await clients.open_loop(rate, planned.seconds)
            measured, commits = pool_open_loops([part.loop for part in parts])
        else:
            parts = await clients.closed_loop()
            measured, commits = pool_closed_loops([part.loop for part in parts])
    if any(measured.figures.get(name) for name in ("failed", "unanswered", "dropped")):
        await clients.drain()
    costs = costs_per_commit(usage, await read_usage(cluster), commits)
    shares, limited_by = bottleneck(before.result(), after.result())
    nodes = node_use(before.result(), after.result())
    used = set[int]().union(*(part.members for part in parts))
    return Measurement(
        {**measured.figures, **costs, **shares},
        measured.samples,
        nodes,
        limited_by,
        operations=np.concatenate([part.operations for part in parts]),
        client_member=None if planned.shape.protocol in WITH_A_LOG else only_member(planned, used),
    )


def only_member(planned: LoadCase, used: Set[int]) -> int | None:
    """See `Round.client_member`, given the members that the connections used."""
    return min(used) or None if len(used) == 1 and not planned.locations else None


def pool_closed_loops(loads: Sequence[ClosedLoopResult]) -> tuple[Measurement, int]:
    """The result of all processes, and their commits including those of the warm-up."""
    measured = closed_loop_measurement(*loads, failed=sum(one.failed for one in loads))
    return measured, sum(one.total_answers for one in loads)


def pool_open_loops(loads: Sequence[OpenLoopResult]) -> tuple[Measurement, int]:
    """The same for open loops. They have no latencies if all operations were dropped."""
    figures = {
        "operations_per_second": round(sum(one.operations_per_second for one in loads), 1),
        "offered": sum(one.operations for one in loads),
        "completed": sum(one.completed for one in loads),
        "failed": sum(one.failed for one in loads),
        "unanswered": sum(one.unanswered for one in loads),
        "dropped": sum(one.dropped for one in loads),
        "backlog_growth_percent": round(100 * max(one.backlog_growth for one in loads), 1),
        "recovered": int(all(one.has_recovered for one in loads)),
    }
    samples = np.concatenate([one.latencies_s for one in loads])
    measured = measurement(samples, **figures) if len(samples) else Measurement(figures, samples)
    return measured, sum(one.total_answers for one in loads)
