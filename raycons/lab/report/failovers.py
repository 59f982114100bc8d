"""Pictures and tables of the wait after a fault, and of its effect on clients."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from raycons.charts.plot import Line, Point, legend_mark, plot, stacked_bars
from raycons.lab.bench.suite.records import Result, Samples
from raycons.lab.report.curves import (
    MAX_BARS,
    distributions,
    most_common_values,
    panels,
    plot_by_parameter,
    pooled_samples,
    sweeps,
)
from raycons.lab.report.formatting import common_and_distinct, format_parameters
from raycons.lab.report.parts import LegendEntry, Picture, Table
from raycons.util.formatting import format_number, format_short

AllSamples = Mapping[str, Mapping[str, Samples]]
Edges = npt.NDArray[np.floating[Any]]  # the limits of the steps of a histogram

PHASES = {
    "detection_ms": "detection",
    "election_ms": "election",
    "first_commit_ms": "first commit",
}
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


def wait_plots(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    """Pictures of the waits for each fault, and for each election timeout."""
    timeout = most_common_values(results).get(TIMEOUT)
    usual = [result for result in results if result.case.parameters.get(TIMEOUT) == timeout]
    for panel in panels([result.case for result in usual], limit=MAX_BARS):
        yield from _phases([usual[number] for number in panel])
    yield from distributions(usual, samples)
    yield from plot_by_parameter(results, TIMEOUT, "p50_ms")
    for sweep in sweeps(results, TIMEOUT):
        if any(one.pooled.get("trials", 0) >= MIN_TRIALS for one in sweep.results):
            yield from distributions(sweep.results, samples)


def percentiles(results: Sequence[Result], samples: AllSamples) -> Iterator[Table]:
    """The duration of the trials of all rounds, with the percentiles that their number allows."""
    pooled = [result for result in results if result.pooled]
    if not pooled:
        return
    common, labels = common_and_distinct([result.case for result in pooled])
    names = [name for name in STATISTICS if any(name in result.pooled for result in pooled)]
    rows = [
        [label, *(format_number(one.pooled[name]) if name in one.pooled else "" for name in names)]
        for label, one in zip(labels, pooled, strict=True)
    ]
    shared = f"; {common}" if common else ""
    yield Table(
        f"Percentiles in ms, across the trials of all rounds{shared}",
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
    names = [
        f"{label}: {' + '.join(map(format_short, row))} ms"
        for label, row in zip(labels, rows, strict=True)
    ]
    title = "Failover time by phase"
    keys = [
        LegendEntry(name, legend_mark(place, marked=False))
        for place, name in enumerate(PHASES.values())
    ]
    svg = stacked_bars(title, "ms, medians", rows, names, list(PHASES.values()))
    yield Picture(title, svg, keys, common)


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
    line = Line(result.case.subject, points)
    svg = plot(title, x_title, "operations/s", [line], marked=False, moments=moments)
    return Picture(title, svg, note=format_parameters(result.case.parameters))
