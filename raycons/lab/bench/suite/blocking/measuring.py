"""Measures blocking processes on the suite's clusters and peers."""

from functools import partial

from raycons.lab.bench.harness.placement import require_single_host
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.suite.blocking.callers import PEER_CALLERS, RayconsCaller
from raycons.lab.bench.suite.blocking.cases import BlockingCase
from raycons.lab.bench.suite.blocking.processes import CallingProcess, Load, measure_calls
from raycons.lab.bench.suite.latencies import closed_loop_measurement
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.peers.processes import library_version
from raycons.lab.bench.suite.peers.serving import PeerRunner, worker_niceness
from raycons.lab.bench.suite.runner import Measurement


class BlockingRunner:
    """The calling processes of a suite."""

    def __init__(self, clusters: LoadRunner, peers: PeerRunner) -> None:
        self._clusters = clusters
        self._peers = peers
        self._pool: ProcessPool | None = None

    def close(self) -> None:
        if self._pool is not None:
            self._pool.close()

    async def measure(self, planned: BlockingCase) -> Measurement:
        """Measure a round; raises as `PeerRunner.measure`."""
        if self._pool is None:
            await require_single_host()
            self._pool = ProcessPool(CallingProcess, await worker_niceness())
        load = await self._load(planned)
        self._pool.use_forks(planned.processes)
        measured = await measure_calls(self._pool, load, planned.warm_up_s, planned.seconds)
        return closed_loop_measurement(measured)

    async def _load(self, planned: BlockingCase) -> Load:
        work = planned.operation, planned.value_bytes
        if planned.peer:
            caller = PEER_CALLERS[planned.peer]
            library_version(caller.library)
            port = await self._peers.port(planned.peer)
            return Load(planned.peer, partial(caller.connect, port), *work)
        cluster = await self._clusters.cluster(planned.shape)
        way = cluster.cluster_spec, cluster.client.members, cluster.client.settings
        return Load(cluster.name, partial(RayconsCaller, *way), *work)
