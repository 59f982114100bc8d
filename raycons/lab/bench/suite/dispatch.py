"""Selects the measuring function for each kind of case."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from raycons.lab.bench.suite.blocking.cases import BlockingCase
from raycons.lab.bench.suite.blocking.measuring import BlockingRunner
from raycons.lab.bench.suite.elections.cases import ElectionCase, FailoverCase
from raycons.lab.bench.suite.elections.clusters import ElectionRunner
from raycons.lab.bench.suite.growth import measuring as growth
from raycons.lab.bench.suite.growth.cases import GrowthCase
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.maps import measuring as maps
from raycons.lab.bench.suite.maps.cases import MapCase
from raycons.lab.bench.suite.peers.cases import PeerCase
from raycons.lab.bench.suite.peers.serving import PeerRunner
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.runner import Measure, Measurement
from raycons.lab.bench.suite.watches import measuring as watches
from raycons.lab.bench.suite.watches.cases import WatchCase


@contextlib.asynccontextmanager
async def measurement_dispatcher() -> AsyncIterator[Measure]:
    """Yields a function that measures any planned case; clusters and peers end with the context."""
    async with (
        LoadRunner() as clusters,
        ElectionRunner() as elections,
        PeerRunner() as peers,
        BlockingRunner(clusters, peers) as blocking,
    ):

        async def measure(planned: PlannedCase, number: int) -> Measurement:
            match planned:
                case LoadCase():
                    return await clusters.measure(planned, number)
                case GrowthCase():
                    return await growth.measure(planned)
                case ElectionCase():
                    return await elections.measure_elections(planned)
                case FailoverCase():
                    return await elections.measure_failover(planned)
                case WatchCase():
                    return await watches.measure(await clusters.cluster(planned.shape), planned)
                case MapCase():
                    return await maps.measure(await clusters.cluster(planned.shape), planned)
                case PeerCase():
                    return await peers.measure(planned, number)
                case BlockingCase():
                    return await blocking.measure(planned)
                case _:
                    raise TypeError(f"nothing here measures a {type(planned).__name__}")

        yield measure
