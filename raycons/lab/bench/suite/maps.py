"""Compares parallel maps with plain Ray tasks, for different numbers and durations of units."""

import asyncio
from collections.abc import Iterator

import numpy as np

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.bench.work.maps import map_round

# What a host with two cores takes.
ROUND_OVERHEAD_S = 8.0  # for the processes and the plain tasks
UNITS_PER_SECOND = 20_000
SLOTS = 2


class MapCase(PlannedCase, frozen=True, kw_only=True):
    """A batch, and plain Ray tasks of the same function."""

    shape: Shape
    units: int
    unit_ms: float

    @property
    def round_s(self) -> float:
        both_s = 2 * self.unit_ms / 1e3 / SLOTS
        return ROUND_OVERHEAD_S + self.units * (1 / UNITS_PER_SECOND + both_s)

    async def measure(self, cluster: AsyncCluster) -> Measurement:
        """Measure one round; its only sample is the duration of the batch."""
        taken = await asyncio.to_thread(map_round, cluster.name, self.units, self.unit_ms)
        figures = {name: round(value, 3) for name, value in taken.items()}
        figures = {"operations_per_second": figures.pop("units_per_second"), **figures}
        return Measurement(figures, samples=np.array([self.units / taken["units_per_second"]]))


def quick() -> Iterator[MapCase]:
    """Units that do nothing."""
    yield map_case(10_000)


def full() -> Iterator[MapCase]:
    """Up to a million units that do nothing, and units that keep all slots busy."""
    for units in (10_000, 100_000, 1_000_000):
        yield map_case(units)
    yield map_case(1000, unit_ms=20)


def map_case(units: int, unit_ms: int = 0) -> MapCase:
    """A case with so many units, each of which sleeps for this time."""
    parameters = {"units": units, "unit_ms": unit_ms}
    case = Setup(Shape()).case(f"map-{units}-units-{unit_ms}-ms", "map", parameters)
    return MapCase(case=case, most_rounds=3, shape=Shape(), units=units, unit_ms=unit_ms)
