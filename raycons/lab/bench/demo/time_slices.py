"""Measures each round of the demo's loads in time slices, which alternate between the clusters.

The speed of a shared host can change by a quarter within a tenth of a second, so only slices that
short give all clusters the same conditions. A single slice is too noisy to be a result, and has too
few samples for a percentile. So a round pools several.
"""

import contextlib
import random
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from statistics import fmean

import numpy as np
from msgspec.structs import replace

from raycons.errors import ClusterError
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.runner import Measurement

PROBED_WARM_UP_S = 0.25  # outlasts a probe of the members, which can take longer than a slice
RETRIES_S = (1.0, 8.0)  # a disk can stall for seconds, for example after an installation


class SlicedLoads:
    """Measures the loads that have the same number of clients together.

    The clients stay connected until `connections` is closed.
    """

    def __init__(
        self,
        clusters: LoadRunner,
        loads: Sequence[LoadCase],
        connections: contextlib.AsyncExitStack,
    ) -> None:
        self._clusters = clusters
        self._loads = loads
        self._connections = connections
        self._connected: dict[str, Callable[[], Awaitable[Measurement]]] = {}
        self._slices: dict[tuple[str, int], list[Measurement]] = {}  # by case and round
        self._errors: dict[str, Exception] = {}

    async def measure(self, planned: PlannedCase, number: int) -> Measurement:
        """Return round `number` of a load. Raises the error that ended one of its slices."""
        assert isinstance(planned, LoadCase)
        name = planned.case.name
        if (name, number) not in self._slices:
            await self._alternate(planned.clients, number)
        if name in self._errors:
            raise self._errors[name]
        return _pool(self._slices.pop((name, number)))

    async def _alternate(self, clients: int, number: int) -> None:
        loads = [load for load in self._loads if load.clients == clients]
        order = random.Random(number)
        # Each load needs one probe for its bottleneck. The report compares the largest's costs.
        needs_probe = number == 0 or clients == max(load.clients for load in self._loads)
        for position in range(loads[0].slices):
            for load in order.sample(loads, len(loads)):
                name = load.case.name
                slices = self._slices.setdefault((name, number), [])
                if name in self._errors:
                    continue
                try:
                    slices.append(await self._slice(load, number, needs_probe and position == 0))
                except Exception as error:  # noqa: BLE001  `measure` raises it for this load alone
                    self._errors[name] = error

    async def _slice(self, load: LoadCase, number: int, probed: bool) -> Measurement:
        name, load = load.case.name, replace(load, seconds=load.seconds / load.slices, slices=1)
        if name not in self._connected:
            connected = self._clusters.connected(load)
            self._connected[name] = await self._connections.enter_async_context(connected)
        attempt = self._connected[name]
        if probed:
            longer = replace(load, warm_up_s=PROBED_WARM_UP_S)
            attempt = partial(self._clusters.measure, longer, number)
        for seconds in RETRIES_S:  # on a busy host, a slice can end before any write does
            with contextlib.suppress(ClusterError):
                return await attempt()
            attempt = partial(self._clusters.measure, replace(load, seconds=seconds), number)
        return await attempt()


def _pool(slices: Sequence[Measurement]) -> Measurement:
    """Combine the slices of a round. The costs and nodes are those of the first, if it has any."""
    first, leaders = slices[0], {one.leader for one in slices} - {None}
    pooled = measurement(
        np.concatenate([one.samples for one in slices]),
        operations_per_second=fmean(one.figures["operations_per_second"] for one in slices),
        failed=sum(one.figures["failed"] for one in slices),
    )
    return replace(
        first,
        figures={**first.figures, **pooled.figures},
        samples=pooled.samples,
        leader_changed=len(leaders) > 1 or any(one.leader_changed for one in slices),
    )
