"""Measures elections and failovers on real clusters.

The default cluster starts with its first case and runs until the suite ends. Any other cluster
runs only for a round, because its elections would disturb other measurements.
"""

import asyncio
import os
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

import msgspec

from raycons.aio import AsyncCluster
from raycons.errors import ChangeInProgress
from raycons.lab.bench.availability.failover import (
    VALUE_BYTES,
    failover_trials,
    run_trials,
    trials_measurement,
)
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.availability.node_failures import on_own_nodes
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.keys.loads import write_operation
from raycons.lab.bench.suite.elections.cases import ElectionCase, FailoverCase
from raycons.lab.bench.suite.elections.timeline import CLIENTS, record_acknowledgements
from raycons.lab.bench.suite.leaders import place_leader
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.loads.processes import ClientProcessPool
from raycons.lab.bench.suite.nodes import node_use, probe_all
from raycons.lab.bench.suite.plan import NotMeasurable
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.chaos.nodes import Nodes
from raycons.runtime.cluster.status import ClusterStatus
from raycons.runtime.system.python import safe_spawning

# Other load is measured for this long before the trials, in which restarts would count as such.
PROBE_S = 0.5


async def measure_elections(clusters: LoadRunner, planned: ElectionCase) -> Measurement:
    """Measure a round of trials.

    Raises ClusterError if service did not return, or if the fault is not possible.
    """
    if planned.fault == "node":
        return await _lose_nodes(planned)
    cluster = await clusters.cluster_of(planned)
    if planned.load is None:
        return await _measure_trials(cluster, planned)
    async with clusters.in_background(planned.load) as clients:
        return await _measure_trials(cluster, planned, clients)


async def measure_failover(cluster: AsyncCluster, planned: FailoverCase) -> Measurement:
    """Measure one failover."""
    async with open_connections(cluster, CLIENTS) as handles:
        writes = [write_operation(each, VALUE_BYTES) for each in handles]
        return await record_acknowledgements(
            lambda client: writes[client](client),
            LeaderFaultInjector(cluster, planned.fault, planned.shape.replicas),
            before_s=planned.before_s,
            after_s=planned.after_s,
        )


class _PlacedLeaderFaults(LeaderFaultInjector):
    """Returns leadership to the preferred member before each fault, so all trials are alike."""

    def __init__(self, cluster: AsyncCluster, planned: ElectionCase) -> None:
        super().__init__(cluster, planned.fault, planned.setup.settings.size)
        self._setup = planned.setup

    async def wait_until_ready(self) -> ClusterStatus:
        if self._setup.preferred_leaders:
            await self.wait_until_healthy()
            await place_leader(self._cluster, self._setup)
        return await super().wait_until_ready()


async def _measure_trials(
    cluster: AsyncCluster, planned: ElectionCase, clients: ClientProcessPool | None = None
) -> Measurement:
    """Measure a round of trials on this cluster, while `clients` run the case's load."""
    probe = clients.probe if clients else partial(probe_all, cluster.name)
    probes = await probe()
    await asyncio.sleep(PROBE_S)
    nodes = node_use(probes, await probe())
    leader = await place_leader(cluster, planned.setup)
    write, faults = write_operation(cluster, VALUE_BYTES), _PlacedLeaderFaults(cluster, planned)
    try:
        trials = await run_trials(write, faults, count=planned.trials)
    except ChangeInProgress:  # a new leader refuses a transfer until its first commit
        trials = await run_trials(write, faults, count=planned.trials)
    return msgspec.structs.replace(trials_measurement(trials), nodes=nodes, leader=leader)


async def _lose_nodes(planned: ElectionCase) -> Measurement:
    """Run the trials in another process, because they need a Ray of their own."""
    if "RAY_ADDRESS" in os.environ:
        raise NotMeasurable(
            "a benchmark never kills nodes of the Ray cluster at RAY_ADDRESS; on your own host, "
            "`raycons bench failover --fault node` starts a separate Ray cluster for this"
        )
    with safe_spawning():
        pool = ProcessPoolExecutor(1, mp_context=get_context("spawn"))
        losing = pool.submit(on_own_nodes, planned.shape, partial(_kill_nodes, planned.trials))
    with pool:
        return await asyncio.wrap_future(losing)


async def _kill_nodes(count: int, cluster: AsyncCluster, nodes: Nodes) -> Measurement:
    return await (await failover_trials(cluster, "node", nodes))(count)
