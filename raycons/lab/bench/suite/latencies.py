"""Figures from the latencies of one round."""

import numpy as np

from raycons.errors import ClusterError
from raycons.lab.bench.harness.workload import ClosedLoopResult
from raycons.lab.bench.measures import latency_measures
from raycons.lab.bench.suite.records import Samples
from raycons.lab.bench.suite.runner import Measurement

# Latencies are rounded to about a microsecond, in a power of two, because they then compress four
# times better.
STEPS_PER_SECOND = 1 << 20


def measurement(latencies_s: Samples, **figures: float) -> Measurement:
    """A round's figures and samples."""
    return Measurement(
        figures={
            **{name: round(float(value), 1) for name, value in figures.items()},
            **latency_measures(latencies_s),
        },
        samples=np.round(latencies_s * STEPS_PER_SECOND) / STEPS_PER_SECOND,
    )


def closed_loop_measurement(*loads: ClosedLoopResult, **figures: float) -> Measurement:
    """Pool concurrent loads. Raises ClusterError if no operation completed in time."""
    if not any(load.operations for load in loads):
        raise ClusterError(
            "no operation completed during the measurement: this host is too slow or too busy"
            " for so many clients at once; `raycons bench write --clients --seconds` measures "
            "for longer"
        )
    figures = {"operations_per_second": sum(it.operations_per_second for it in loads), **figures}
    return measurement(np.concatenate([load.latencies_s for load in loads]), **figures)
