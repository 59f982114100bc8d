"""Measures deliveries on a cluster of the suite."""

from raycons.aio import AsyncCluster
from raycons.lab.bench.keys.watchers import measure_deliveries
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.watches.cases import WatchCase


async def measure(cluster: AsyncCluster, planned: WatchCase) -> Measurement:
    """Measure the latencies of all deliveries in a round. Raises the errors of clients and puts."""
    taken = await measure_deliveries(
        cluster, watchers=planned.watchers, processes=planned.processes, changes=planned.changes
    )
    return measurement(taken.deliveries_s.ravel())
