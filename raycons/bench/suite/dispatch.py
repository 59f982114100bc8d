"""Selects the measuring function for each kind of case."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from raycons.bench.suite.elections.cases import ElectionCase, FailoverCase
from raycons.bench.suite.elections.clusters import Elections
from raycons.bench.suite.growth import measuring as growth
from raycons.bench.suite.growth.cases import GrowthCase
from raycons.bench.suite.loads.cases import LoadCase
from raycons.bench.suite.loads.clusters import Clusters
from raycons.bench.suite.maps import measuring as maps
from raycons.bench.suite.maps.cases import MapCase
from raycons.bench.suite.peers.cases import PeerCase
from raycons.bench.suite.peers.serving import Peers
from raycons.bench.suite.plan import Planned
from raycons.bench.suite.runner import Measure, Measurement
from raycons.bench.suite.watches import measuring as watches
from raycons.bench.suite.watches.cases import WatchCase


@contextlib.asynccontextmanager
async def instruments() -> AsyncIterator[Measure]:
    """Yields a function that measures any planned case; clusters and peers end with the context."""
    async with Clusters() as clusters, Elections() as elections, Peers() as peers:

        async def measure(planned: Planned, number: int) -> Measurement:
            match planned:
                case LoadCase():
                    return await clusters.measure(planned, number)
                case GrowthCase():
                    return await growth.measure(planned)
                case ElectionCase():
                    return await elections.elect(planned)
                case FailoverCase():
                    return await elections.fail_over(planned)
                case WatchCase():
                    return await watches.measure(await clusters.cluster(planned.shape), planned)
                case MapCase():
                    return await maps.measure(await clusters.cluster(planned.shape), planned)
                case PeerCase():
                    return await peers.measure(planned, number)
                case _:
                    raise TypeError(f"nothing here measures a {type(planned).__name__}")

        yield measure
