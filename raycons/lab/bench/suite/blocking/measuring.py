"""Measures blocking processes on the suite's clusters and peers."""

from functools import partial
from types import TracebackType
from typing import Self

from raycons.lab.bench.harness.placement import require_single_host
from raycons.lab.bench.suite.blocking.callers import PEER_CALLERS, RayconsCaller
from raycons.lab.bench.suite.blocking.cases import BlockingCase
from raycons.lab.bench.suite.blocking.processes import CallingProcesses, Load
from raycons.lab.bench.suite.latencies import closed_loop_measurement
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.peers.installed import library_version
from raycons.lab.bench.suite.peers.serving import PeerRunner, worker_niceness
from raycons.lab.bench.suite.runner import Measurement


class BlockingRunner:
    """The calling processes of a suite, which end with the context."""

    def __init__(self, clusters: LoadRunner, peers: PeerRunner) -> None:
        self._clusters = clusters
        self._peers = peers
        self._processes: CallingProcesses | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._processes is not None:
            self._processes.close()

    async def measure(self, planned: BlockingCase) -> Measurement:
        """Measure a round; raises as `PeerRunner.measure`."""
        if self._processes is None:
            await require_single_host()
            self._processes = CallingProcesses(await worker_niceness())
        load = await self._processes.measure(
            await self._load(planned), planned.processes, planned.warm_up_s, planned.seconds
        )
        return closed_loop_measurement(load)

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
