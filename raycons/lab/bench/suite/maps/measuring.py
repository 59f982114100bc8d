"""Measures a parallel map on a cluster of the suite."""

import asyncio

import numpy as np

from raycons.aio import AsyncCluster
from raycons.lab.bench.suite.maps.cases import MapCase
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.work.maps import map_round


async def measure(cluster: AsyncCluster, planned: MapCase) -> Measurement:
    """Measure one round; its only sample is the duration of the batch."""
    taken = await asyncio.to_thread(map_round, cluster.name, planned.units, planned.unit_ms)
    figures = {name: round(value, 3) for name, value in taken._asdict().items()}
    figures = {"operations_per_second": figures.pop("units_per_second"), **figures}
    return Measurement(figures, samples=np.array([planned.units / taken.units_per_second]))
