"""Selects the measuring function for each kind of case."""

import contextlib
from collections.abc import AsyncIterator

from msgspec.structs import replace
from rich.console import Console

from raycons.lab.bench.suite import growth
from raycons.lab.bench.suite.blocking.cases import BlockingCase
from raycons.lab.bench.suite.blocking.measuring import BlockingRunner
from raycons.lab.bench.suite.elections import etcd
from raycons.lab.bench.suite.elections.cases import ElectionCase, EtcdElectionCase, FailoverCase
from raycons.lab.bench.suite.elections.clusters import measure_elections, measure_failover
from raycons.lab.bench.suite.growth import GrowthCase
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.maps import MapCase
from raycons.lab.bench.suite.peers.cases import PeerCase
from raycons.lab.bench.suite.peers.serving import PeerRunner
from raycons.lab.bench.suite.plan import PlannedCase, durations_s
from raycons.lab.bench.suite.progress import progress_bar, with_time_left
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measure, Measurement, StandaloneCase, run_rounds
from raycons.lab.bench.suite.watches import WatchCase


async def measure_rounds(
    rounds: list[tuple[int, PlannedCase]], records: ResultStore, console: Console
) -> None:
    """Measure and save these rounds of a started suite, with a progress bar."""
    async with measurement_dispatcher() as measure:
        with progress_bar(len(rounds), console) as show:
            progress = with_time_left(show, durations_s(rounds))
            await run_rounds(rounds, records, measure, progress=progress)


@contextlib.asynccontextmanager
async def measurement_dispatcher() -> AsyncIterator[Measure]:
    """Yields a function that measures any planned case; clusters and peers end with the context."""
    async with LoadRunner() as clusters, PeerRunner() as peers:
        blocking = BlockingRunner(clusters, peers)
        previous: object = None  # the round and group of the last case, unless it failed

        async def measure(planned: PlannedCase, number: int) -> Measurement:
            nonlocal previous
            if previous != (number, planned.group):
                await clusters.release()
            previous = None
            measured = await dispatch(planned, number)
            previous = number, planned.group
            return replace(measured, nodes=await clusters.survey.describe(measured.nodes))

        async def dispatch(planned: PlannedCase, number: int) -> Measurement:
            match planned:
                case LoadCase():
                    return await clusters.measure(planned, number)
                case GrowthCase():
                    return await growth.measure(planned)
                case ElectionCase():
                    return await measure_elections(clusters, planned)
                case EtcdElectionCase():
                    return await etcd.measure(planned)
                case FailoverCase():
                    return await measure_failover(await clusters.cluster(planned.shape), planned)
                case WatchCase() | MapCase():
                    return await planned.measure(await clusters.cluster(planned.shape))
                case PeerCase():
                    return await peers.measure(planned, number)
                case BlockingCase():
                    return await blocking.measure(planned)
                case StandaloneCase():
                    return await planned.measure(number)
                case _:
                    raise TypeError(f"nothing here measures a {type(planned).__name__}")

        with contextlib.closing(blocking):
            yield measure
