"""Pictures and tables of the wait after a fault, and of what clients get during a partition."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from raycons.charts.grouped_bars import bar_mark
from raycons.charts.plot import MAX_SERIES, Line, Point, legend_mark, plot, stacked_bars
from raycons.lab.bench.suite.records import Result, Samples
from raycons.lab.report.elements.curves import (
    MAX_BARS,
    distributions,
    most_common_values,
    panels,
    plot_by_parameter,
    pooled_samples,
    sweeps,
)
from raycons.lab.report.elements.formatting import (
    common_and_distinct,
    format_parameters,
    outcome_notes,
    own_parameters,
    protocol_color,
    remark,
    sentences,
)
from raycons.lab.report.elements.parts import Picture, Table, legend_of
from raycons.util.formatting import format_duration, format_number

AllSamples = Mapping[str, Mapping[str, Samples]]
Edges = npt.NDArray[np.floating[Any]]  # the limits of the steps of a histogram

PHASES = {
    "detection_ms": "detection",
    "election_ms": "election",
    "first_commit_ms": "first commit",
}
GRAY = MAX_SERIES - 1  # the last color
TIMEOUT = "election_timeout_ms"
MIN_TRIALS = 10  # with fewer, a distribution adds nothing to a chart of medians
STATISTICS = {
    "trials": "trials",
    "p50_ms": "median",
    "p90_ms": "p90",
    "p99_ms": "p99",
    "max_ms": "longest",
}

STEP_S = 0.1  # the step of a timeline, or more if there were more than MAX_STEPS
MAX_STEPS = 600
# The range of the close-up, in lengths of the silence after the fault. Several of its steps lie
# completely in the silence, so that it is visible as a gap.
CLOSE_UP_RANGE = (-2.0, 8.0)
CLOSE_UP_STEP = 0.2
MIN_OUTAGE_S = 0.005  # the minimum, to avoid a division by zero

PARTITION_STEP_S = 0.25

# From the requests of one step, with columns as in `bench.partition`, to a value. NaN leaves a
# gap, rather than a line through the outage.
StepValue = Callable[[Samples], float]


def wait_plots(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    """Pictures of the waits for each fault, and for each election timeout."""
    timed = [result for result in results if TIMEOUT not in result.case.inapplicable]
    timeout = most_common_values(timed).get(TIMEOUT)
    usual = [it for it in results if it not in timed or it.case.parameters.get(TIMEOUT) == timeout]
    for panel in panels([result.case for result in usual], limit=MAX_BARS):
        yield from _phases([usual[number] for number in panel])
    yield from distributions(usual, samples)
    yield from plot_by_parameter(results, TIMEOUT, "p50_ms")
    for sweep in sweeps(results, TIMEOUT):
        if any(one.pooled.get("trials", 0) >= MIN_TRIALS for one in sweep.results):
            yield from distributions(sweep.results, samples)


def percentiles(results: Sequence[Result], samples: AllSamples) -> Iterator[Table]:
    """The duration of the trials of all rounds, with the percentiles that their number allows."""
    pooled = [result for result in results if result.pooled or result.outcome]
    if not any(result.pooled for result in pooled):
        return
    is_long = any(round(result.pooled.get("max_ms", 0)) >= 1000 for result in pooled)

    def cell(result: Result, name: str) -> str:
        if name not in result.pooled:
            return result.outcome if name != "trials" else ""
        as_text = format_duration if is_long and name != "trials" else format_number
        return as_text(result.pooled[name]) + remark(result.case, name)

    common, labels = common_and_distinct([result.case for result in pooled])
    names = [name for name in STATISTICS if any(name in result.pooled for result in pooled)]
    rows = [
        [label, *(cell(one, name) for name in names)]
        for label, one in zip(labels, pooled, strict=True)
    ]
    shared = f"; {common}" if common else ""
    yield Table(
        f"Percentiles{'' if is_long else ' in ms'}, across the trials of all rounds{shared}",
        ["case", *(STATISTICS[name] for name in names)],
        rows,
    )


def _phases(results: Sequence[Result]) -> Iterator[Picture]:
    """A bar for each case, divided into the phases of the failover."""
    split = [result for result in results if all(result.values(phase) for phase in PHASES)]
    if not split:
        return
    common, labels = common_and_distinct([result.case for result in split])
    rows = [[result.value(phase) for phase in PHASES] for result in split]
    names = [f"{label}: {_sum_text(row)}" for label, row in zip(labels, rows, strict=True)]
    title = "Failover time by phase"
    colors = [protocol_color(result.case) or 0 for result in split]
    key_color = colors[0] if len({*colors}) == 1 else GRAY
    keys = legend_of([Line(name, (), color=key_color) for name in PHASES.values()], bar_mark)
    svg = stacked_bars(title, "median time, ms", rows, names, list(PHASES.values()), colors)
    yield Picture(title, svg, keys, sentences(common, outcome_notes(results)))


def _sum_text(times_ms: Sequence[float]) -> str:
    """Times as a sum.

    >>> _sum_text([20, 9.5, 5]), _sum_text([1130, 442, 5])
    ('20 + 9.5 + 5 ms', '1.13 s + 442 ms + 5 ms')
    """
    text = " + ".join(map(format_duration, times_ms))
    return text if " s" in text else text.replace(" ms + ", " + ")


def timelines(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    """The number of operations acknowledged around a fault, and the same as a close-up."""
    for result in results:
        rounds = list(samples.get(result.case.name, {}).items())
        # Only the first round, because each round has its gap at a different time.
        acknowledged_s = pooled_samples(dict(rounds[:1]))
        if not len(acknowledged_s):
            continue
        end_s = max(float(acknowledged_s.max()), STEP_S)
        faults = result.values("fault_at_s")
        title = f"{result.case.subject}: acknowledged operations"
        step_s = max(STEP_S, end_s / MAX_STEPS)
        # Without the last step, which is incomplete.
        edges: Edges = np.arange(int(end_s / step_s) + 1, dtype=np.float64) * step_s
        yield _timeline(result, title, "seconds", acknowledged_s, edges, faults[:1])
        if faults:
            since_s = acknowledged_s - faults[0]
            edges = _close_up_bins(since_s)
            yield _timeline(result, f"{title}, close-up", "seconds since the fault", since_s, edges)


def _close_up_bins(since_s: Samples) -> Edges:
    """The steps of a close-up, from the times of acknowledged operations relative to the fault.

    >>> edges = _close_up_bins(np.array([-0.1, 0.0, 0.1, 0.2]))
    >>> len(edges), edges[[0, -1]].round(2).tolist()
    (51, [-0.2, 0.8])
    """
    after = since_s[max(int(np.searchsorted(since_s, 0.0)) - 1, 0) :]
    silences_s = np.diff(after)
    if not len(silences_s):
        return np.array(CLOSE_UP_RANGE)
    longest = int(silences_s.argmax())
    silence_s = max(float(silences_s[longest]), MIN_OUTAGE_S)
    # The silence may come later than the fault, for example when the lost member returns.
    end_s = max(CLOSE_UP_RANGE[1] * silence_s, float(after[longest]) + 2 * silence_s)
    steps = min(
        round((end_s - CLOSE_UP_RANGE[0] * silence_s) / (CLOSE_UP_STEP * silence_s)), MAX_STEPS
    )
    return np.linspace(CLOSE_UP_RANGE[0] * silence_s, end_s, steps + 1)


def _timeline(
    result: Result,
    title: str,
    x_title: str,
    acknowledged_s: Samples,
    edges: Edges,
    moments: Sequence[float] = (0.0,),
) -> Picture:
    rates = (np.histogram(acknowledged_s, edges)[0] / (edges[1] - edges[0])).tolist()
    points = [Point(float(x), y, y, y) for x, y in zip(edges[:-1], rates, strict=True)]
    line = Line(result.case.subject, points, color=protocol_color(result.case))
    svg = plot(title, x_title, "operations/s", [line], marked=False, moments=moments)
    return Picture(title, svg, note=format_parameters(own_parameters(result.case)))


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
                if (points := _step_points(samples.get(result.case.name, {}), value))
            ]
            if lines:
                title = f"Clients with the {side}: {what}"
                moments = [*own[0].values("cut_at_s"), *own[0].values("healed_at_s")]
                svg = plot(
                    title, "seconds", y_title, lines, marked=False, moments=moments, from_zero=True
                )
                yield Picture(title, svg, legend_of(lines, partial(legend_mark, marked=False)))


def _step_points(rounds: Mapping[str, Samples], value: StepValue) -> list[Point]:
    """The value in each step of the only round."""
    points = []
    for requests in rounds.values():
        steps = (requests[:, 0] / PARTITION_STEP_S).astype(int)
        for step in range(int(steps.max()) + 1):
            inside = requests[steps == step]
            y = value(inside) if len(inside) else np.nan
            points.append(Point((step + 0.5) * PARTITION_STEP_S, y, y, y))
    return points if any(point.is_known for point in points) else []


def _answered_percent(requests: Samples) -> float:
    return float(100 * np.mean(~np.isnan(requests[:, 1])))


def _latency_ms(requests: Samples) -> float:
    latencies = requests[~np.isnan(requests[:, 1]), 1]
    return float(1e3 * np.median(latencies)) if len(latencies) else np.nan


def _age_s(requests: Samples) -> float:
    ages = requests[~np.isnan(requests[:, 2]), 2]
    return float(ages.max()) if len(ages) else np.nan
