"""Measures how soon changes reach different numbers of watchers."""

from collections.abc import Iterator

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.keys.watchers import measure_deliveries
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import Setup

PROCESSES = 10
ROUND_OVERHEAD_S = 4.0  # to start and end the processes
CHANGES_PER_SECOND = 9


class WatchCase(PlannedCase, frozen=True, kw_only=True):
    """Changes of a key that many clients watch."""

    shape: Shape
    watchers: int
    processes: int
    changes: int  # in each round

    @property
    def settings(self) -> dict[str, int | float]:
        return {"changes": self.changes}

    @property
    def round_s(self) -> float:
        return ROUND_OVERHEAD_S + self.changes / CHANGES_PER_SECOND

    async def measure(self, cluster: AsyncCluster) -> Measurement:
        """Measure the latencies of all deliveries. Raises the errors of clients and puts."""
        taken = await measure_deliveries(cluster, self.watchers, self.processes, self.changes)
        return measurement(taken.deliveries_s.ravel())


def quick() -> Iterator[WatchCase]:
    """A thousand watchers."""
    yield watch_case(1000, changes=20)


def full() -> Iterator[WatchCase]:
    """From one watcher in each process to a thousand watchers."""
    for watchers in (10, 100, 1000, 10_000):
        yield watch_case(watchers, changes=50)


def watch_case(watchers: int, changes: int) -> WatchCase:
    """A case with this many watchers, evenly spread over processes."""
    parameters = {"watchers": watchers, "processes": PROCESSES}
    case = Setup(Shape()).case(f"watch-{watchers}-watchers", "watch", parameters)
    return WatchCase(
        case=case, shape=Shape(), watchers=watchers, processes=PROCESSES, changes=changes
    )
