"""Pictures of a partition: what the clients of each side got at each level, over time."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import numpy as np

from raycons.charts.plot import Line, Point, legend_mark, plot
from raycons.lab.bench.suite.records import Result, Samples
from raycons.lab.report.content.failovers import AllSamples
from raycons.lab.report.elements.parts import Picture, legend_of

STEP_S = 0.25

# From the requests of one step, with columns as in `bench.partition`, to a value. NaN leaves a
# gap, rather than a line through the outage.
Value = Callable[[Samples], float]


def partitions(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    """The share of answered requests, their latency, and the age of the answers, on each side."""
    for side in dict.fromkeys(str(result.case.parameters["side"]) for result in results):
        own = [result for result in results if result.case.parameters["side"] == side]
        for what, y_title, value in (
            ("completed requests", "answered, %", _answered_percent),
            ("latency", "median latency, ms", _latency_ms),
            ("read staleness", "maximum staleness, s", _age_s),
        ):
            lines = [
                Line(str(result.case.parameters["level"]), points)
                for result in own
                if (points := _points(samples.get(result.case.name, {}), value))
            ]
            if lines:
                title = f"Clients with the {side}: {what}"
                moments = [*own[0].values("cut_at_s"), *own[0].values("healed_at_s")]
                svg = plot(
                    title, "seconds", y_title, lines, marked=False, moments=moments, from_zero=True
                )
                yield Picture(title, svg, legend_of(lines, partial(legend_mark, marked=False)))


def _points(rounds: Mapping[str, Samples], value: Value) -> list[Point]:
    """The value in each step of the only round."""
    points = []
    for requests in rounds.values():
        steps = (requests[:, 0] / STEP_S).astype(int)
        for step in range(int(steps.max()) + 1):
            inside = requests[steps == step]
            y = value(inside) if len(inside) else np.nan
            points.append(Point((step + 0.5) * STEP_S, y, y, y))
    return points if any(point.is_known for point in points) else []


def _answered_percent(requests: Samples) -> float:
    return float(100 * np.mean(~np.isnan(requests[:, 1])))


def _latency_ms(requests: Samples) -> float:
    latencies = requests[~np.isnan(requests[:, 1]), 1]
    return float(1e3 * np.median(latencies)) if len(latencies) else np.nan


def _age_s(requests: Samples) -> float:
    ages = requests[~np.isnan(requests[:, 2]), 2]
    return float(ages.max()) if len(ages) else np.nan
