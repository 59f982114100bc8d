"""The first charts of a grid: each measure against each numeric axis that was varied."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from raycons.charts.plot import MAX_SERIES, Point
from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.report.analysis.regressions import EarlierRun
from raycons.lab.report.analysis.searches import THROUGHPUT, at_rate_of
from raycons.lab.report.analysis.violations import protocol_name
from raycons.lab.report.content.failovers import AllSamples
from raycons.lab.report.content.overview import Column, compared
from raycons.lab.report.elements.curves import (
    ParameterSweep,
    line_pictures,
    numeric_parameters,
    parameter_point,
    pooled_samples,
    rate_note,
    sweeps,
    without_parameters,
)
from raycons.lab.report.elements.formatting import ROLES, sentences, title_text
from raycons.lab.report.elements.parts import Picture
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import listed

MEASURES = (THROUGHPUT, "p50_ms")  # with a fault, the second is the failover time
SIMULATED_MEASURES = ("p50_ms", "messages_per_commit")


class Trend(NamedTuple):
    """One measure along one axis."""

    title: str
    along: str
    measure: str
    lines: list[tuple[Case, list[Point]]]
    note: str  # follows what the lines have in common
    earlier: list[tuple[Case, list[Point]]]  # the same lines in an earlier run
    results: Sequence[Result]  # including those without a point


def trends(reading: LoadedSuite, earlier: EarlierRun) -> Iterator[Trend]:
    """The trends of a grid, axis by axis. A profile has none."""
    if not reading.is_grid:
        return
    rows, columns = compared(reading)
    usual = SIMULATED_MEASURES if reading.is_simulated else MEASURES
    for along in numeric_parameters(result for row in rows for result in row.values()):
        measures = (*usual, "p99_ms") if along == "conflicts" else usual  # they hit the tail first
        for column in columns:
            if column.figure in measures and along != "leader":  # an id is not a quantity
                results = [row[column.fault] for row in rows if column.fault in row]
                yield from _trend(reading, earlier, results, along, column)


def trend_pictures(trend: Trend) -> Iterator[Picture]:
    """Draw a trend, with a picture for each protocol if they have several lines."""
    title, along, measure, lines, note, earlier, results = trend
    # The settings of a protocol are variants of it, which belong beside the other protocols.
    points = {
        (it.subject, *(v for k, v in it.parameters.items() if k not in (along, *it.setting_names)))
        for it, _ in lines
    }
    is_mixed = len(points) == len({case.subject for case, _ in lines})
    return line_pictures(
        title,
        along,
        measure,
        lines,
        along,
        earlier=earlier,
        results=results,
        max_mixed=MAX_SERIES if is_mixed else 0,
        figure="p50_ms" if measure == "failover_ms" else measure,
        note=note,
    )


def _trend(
    reading: LoadedSuite, earlier: EarlierRun, results: Sequence[Result], along: str, column: Column
) -> Iterator[Trend]:
    measured = [one for one in results if one.values(column.figure)]
    found, note = _lines(measured, along)
    if not found:
        return
    subjects = [line.case.subject for line in found]
    if max(map(subjects.count, subjects)) > MAX_SERIES:
        found = [found[subjects.index(subject)] for subject in dict.fromkeys(subjects)]
    drawn = [result for line in found for result in line.results]
    notes = [note, rate_note(drawn, column.figure)]
    if exempt := {protocol_name(it.case): None for it in results if along in it.case.inapplicable}:
        notes.append(f"This axis does not apply to {listed(exempt, 'or')}.")
    lines = [
        (line.case, [_point(reading.samples, result, along, column) for result in line.results])
        for line in found
    ]
    old = [(line.case, [*_earlier_points(earlier, line, along, column)]) for line in found]
    if any(point.low < point.high for _, points in lines for point in points):
        spread = "middle half of the trials" if column.fault else "range of the rounds"
        notes.append(f"Points are medians, and bars span the {spread}.")
    measure = "failover_ms" if column.fault else column.figure
    on_axis = [result for result in results if along in result.case.parameters]
    title = f"{column.name} against {title_text(along)}"
    yield Trend(title, along, measure, lines, sentences(*notes), old, on_axis)


def _lines(results: Sequence[Result], along: str) -> tuple[list[ParameterSweep], str]:
    """Cases that differ only on this axis, or else also in what is tied to it, with a note."""
    if along == "read_share":
        results = without_parameters(results, ["operation"])  # the same in words
    if found := sweeps(results, along):
        return found, ""
    tied = _tied_parameters(results, along)
    loose = without_parameters(results, tied)
    if len({(one.case.subject, *one.case.parameters.items()) for one in loose}) < len(loose):
        return [], ""  # a line would have several points at one value
    return sweeps(loose, along), f"Also varied along the axis: {', '.join(map(title_text, tied))}."


def _tied_parameters(results: Sequence[Result], along: str) -> list[str]:
    """Roles grow together, a matrix fits one size, and a process or place needs a connection."""
    cases = [result.case.parameters for result in results if along in result.case.parameters]
    names = [*ROLES] if along in ROLES else ["connections"] if along == "processes" else []
    if along in ROLES and any(isinstance(case.get("rtt_ms"), str) for case in cases):
        names.append("rtt_ms")
    if along in ROLES and any(result.case.locations for result in results):
        names.append("connections")
    return [name for name in names if name != along and len({it.get(name) for it in cases}) > 1]


def _earlier_points(
    earlier: EarlierRun, line: ParameterSweep, along: str, column: Column
) -> Iterator[Point]:
    for result in line.results:
        for old in (at_rate_of(one, result) for one in earlier.of([result])):
            if old.values(column.figure):
                yield _point(earlier.samples, old, along, column)


def _point(samples: AllSamples, result: Result, along: str, column: Column) -> Point:
    point = parameter_point(result, along, column.figure)
    trials_s = pooled_samples(samples.get(result.case.name, {}))
    if not (column.fault and len(trials_s)):
        return point
    low, high = np.percentile(1e3 * trials_s, (25, 75)).tolist()
    return point._replace(low=low, high=high)
