"""Groups results into lines, and lines into pictures."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from raycons.charts.plot import MAX_SERIES, Line, Point, bars, legend_mark, plot, styles
from raycons.lab.bench.suite.records import Case, Result, Samples
from raycons.lab.report.analysis.lower_bounds import AT_LEAST, is_lower_bound
from raycons.lab.report.analysis.searches import THROUGHPUT, common_rate_text
from raycons.lab.report.analysis.violations import SEPARATE_ROLES
from raycons.lab.report.elements.formatting import (
    Value,
    common_and_distinct,
    format_figure,
    format_parameter,
    heading,
    missing_reason,
    outcome_notes,
    peak_latency,
    percent_text,
    protocol_color,
    remark_notes,
    sentences,
    split_unit,
    title_text,
)
from raycons.lab.report.elements.parts import LegendEntry, Picture
from raycons.util.formatting import format_duration, format_short
from raycons.util.grouping import group_by

CDF_STEPS = 120  # the points of a line; more would be invisible
MAX_BARS = 12  # in a picture
MAX_MIXED_LINES = 4  # of several protocols in one picture, unless each has only one


class ParameterSweep(NamedTuple):
    """Cases that differ only in one number."""

    case: Case  # the first one, as a representative
    results: list[Result]  # at least two, in the order of that number


def numeric_parameters(results: Iterable[Result]) -> list[str]:
    """The parameters with numbers, in the order of their appearance."""
    given = (item for result in results for item in result.case.parameters.items())
    return [*{name: None for name, value in given if not isinstance(value, str | bool)}]


def sweeps(results: Sequence[Result], along: str) -> list[ParameterSweep]:
    """The lines along a parameter, with everything else equal."""
    groups: dict[object, dict[float, Result]] = {}
    for result in results:
        values = dict(result.case.parameters)
        value = values.pop(along, "")
        if not isinstance(value, str | bool):
            key = (result.case.subject, frozenset(values.items()))
            groups.setdefault(key, {})[value] = result
    lines = ([group[value] for value in sorted(group)] for group in groups.values())
    return [ParameterSweep(line[0].case, line) for line in lines if len(line) > 1]


def panels(cases: Sequence[Case], without: str = "", limit: int = MAX_SERIES) -> list[list[int]]:
    """Distribute cases over readable pictures, as indexes into `cases`.

    They are split by the parameter with the fewest values, so that each picture shows one value.
    Protocols stay side by side if possible.
    """
    if len(cases) <= limit:
        return [list(range(len(cases)))]
    names = {it: None for one in cases for it in one.parameters if it not in (without, "protocol")}
    traits = [[str(case.parameters.get(name)) for case in cases] for name in names]
    parting = [trait for trait in traits if 1 < len(set(trait)) < len(cases)]
    if not parting:
        pictures = -(-len(cases) // limit)
        return [part.tolist() for part in np.array_split(np.arange(len(cases)), pictures)]
    trait = min(parting, key=lambda values: len(set(values)))
    return _panels_of_parts(cases, trait, without, limit)


def _panels_of_parts(
    cases: Sequence[Case], keys: Sequence[object], without: str, limit: int
) -> list[list[int]]:
    """The `panels` of the cases that have the same key, one key after the other."""
    return [
        [part[number] for number in panel]
        for part in group_by(range(len(cases)), keys.__getitem__).values()
        for panel in panels([cases[number] for number in part], without, limit)
    ]


def line_panels(
    cases: Sequence[Case], without: str = "", max_mixed: int = MAX_MIXED_LINES
) -> list[list[int]]:
    """As `panels`, but a protocol with several lines gets its own picture in a crowded plot."""
    counts = Counter(case.subject for case in cases)
    is_crowded = len(cases) > max_mixed
    keys = [case.subject if is_crowded and counts[case.subject] > 1 else None for case in cases]
    return _panels_of_parts(cases, keys, without, MAX_SERIES)


def plot_by_parameter(results: Sequence[Result], along: str, figure: str) -> Iterator[Picture]:
    """A figure over a parameter, with one line for each group of otherwise equal cases."""
    lines, drawn = [], []
    for sweep in sweeps([result for result in results if result.values(figure)], along):
        points = [parameter_point(result, along, figure) for result in sweep.results]
        lines.append((sweep.case, points))
        drawn += sweep.results
    on_axis = [result for result in results if along in result.case.parameters]
    is_failover = any(result.case.family == "election" for result in drawn)
    title = f"{'failover' if is_failover else title_text(figure)} against {title_text(along)}"
    note = rate_note(drawn, figure)
    return line_pictures(title, along, figure, lines, along, results=on_axis, note=note)


def parameter_point(result: Result, along: str, figure: str) -> Point:
    """A figure with the range of its rounds, at the case's value of a numeric parameter."""
    x, y = result.case.parameters[along], result.spread(figure)
    hint = f"{format_parameter(along, x)}: {median_text(figure, result)}"
    return Point(float(x), y.median, y.min, y.max, hint)


def distributions(
    results: Sequence[Result],
    samples: Mapping[str, Mapping[str, Samples]],
    earlier_samples: Mapping[str, Mapping[str, Samples]] | None = None,
) -> Iterator[Picture]:
    """For each case, the share of its trials that ended within a given time."""
    lines, earlier = (
        [
            (result.case, cumulative(times_s))
            for result in results
            if len(times_s := pooled_samples(each.get(result.case.name, {}))) > 1
        ]
        for each in (samples, earlier_samples or {})
    )
    title = "distribution of failover times"
    yield from line_pictures(
        title,
        "time_ms",
        "trials_percent",
        lines,
        marked=False,
        earlier=earlier,
        results=results,
        figure="p50_ms",
    )


def cumulative(values_s: Samples, weights: Samples | None = None) -> list[Point]:
    """The percentage of the samples up to each time in ms."""
    shares = np.linspace(0, 1, min(len(values_s), CDF_STEPS) + 1)
    times_ms = 1e3 * np.quantile(values_s, shares[1:], weights=weights, method="inverted_cdf")
    percents = np.repeat(100 * shares, 2)[1:-1].tolist()
    corners = zip(np.repeat(times_ms, 2).tolist(), percents, strict=True)
    return [Point(x, y, y, y) for x, y in corners]


def most_common_values(results: Sequence[Result]) -> dict[str, Value | None]:
    """The most frequent value of each parameter; None: it is absent.

    A suite varies one thing at a time; these are the values of everything else.
    """
    names = {name: None for result in results for name in result.case.parameters}
    counts = {name: Counter(one.case.parameters.get(name) for one in results) for name in names}
    return {name: values.most_common(1)[0][0] for name, values in counts.items()}


def varying_only(results: Sequence[Result], varied: Collection[str]) -> list[Result]:
    """The cases in which only `varied` differs from the usual values."""
    common = {
        name: value for name, value in most_common_values(results).items() if name not in varied
    }
    return [
        result
        for result in results
        if all(result.case.parameters.get(name) == value for name, value in common.items())
    ]


def without_parameters(results: Sequence[Result], names: Collection[str]) -> list[Result]:
    """The same results, whose cases lack these parameters."""
    cases = (replace(it.case, parameters=it.case.parameters_without(*names)) for it in results)
    return [replace(result, case=case) for result, case in zip(results, cases, strict=True)]


def bar_chart(results: Sequence[Result], figure: str, title: str) -> Iterator[Picture]:
    """One bar for each case, for cases without a common numeric parameter."""
    whole = [it for it in results if it.values(figure) or missing_reason(it, figure)]
    cases = [result.case for result in whole]
    highest = [result.spread(figure).max for result in whole if result.values(figure)]
    for panel in panels(cases, limit=MAX_BARS) if cases else ():
        shown = [whole[number] for number in panel]
        common, names = common_and_distinct([result.case for result in shown])
        rows = [_bar(result, figure) for result in shown]
        names = [
            name + _bound_suffix([row]) + peak_latency(result, figure)
            for name, row, result in zip(names, rows, shown, strict=True)
        ]
        colors = [protocol_color(result.case) or 0 for result in shown]
        svg = bars(title, heading(figure), rows, names, covers=highest, colors=colors)
        note = sentences(common, rate_note(shown, figure), remark_notes(shown, figure))
        yield Picture(title, svg, note=note)


def _bar(result: Result, figure: str) -> Point:
    if not result.values(figure):
        return Point(math.nan, 0, math.nan, math.nan, missing_reason(result, figure))
    x = result.spread(figure)
    return Point(x.median, 0, x.min, x.max, median_text(figure, result))


def pooled_samples(rounds: Mapping[str, Samples]) -> Samples:
    """The samples of all rounds, without those that are not numbers."""
    arrays = [np.ravel(array) for array in rounds.values()]
    together = np.concatenate(arrays) if arrays else np.empty(0)
    return together[np.isfinite(together)]


def median_text(figure: str, result: Result) -> str:
    """A figure's median in words."""
    mark = AT_LEAST * is_lower_bound(result, figure)
    if split_unit(figure)[1] == "ms":
        name = heading(figure).removesuffix(", ms")
        return f"{name} {mark}{format_duration(result.value(figure))}"
    return f"{heading(figure)} {mark}{format_figure(figure, result.value(figure))}"


def line_pictures(
    title: str,
    x: str,
    y: str,
    lines: Sequence[tuple[Case, Sequence[Point]]],
    without: str = "",
    *,
    marked: bool = True,
    earlier: Sequence[tuple[Case, Sequence[Point]]] = (),
    results: Sequence[Result] = (),
    max_mixed: int = MAX_MIXED_LINES,
    figure: str = "",
    x_covers: Sequence[float] = (),
    note: str = "",
) -> Iterator[Picture]:
    """Draw a line for each case, and its `earlier` one, in pictures that share their scales.

    The notes name those `results` that lack their `figure`, or have a remark on it. The
    `figure` is `y` by default. Each note ends with `note`.
    """
    categories: list[str] = []
    if x == "conflicts":  # the usual shares are 0, 2 and 100 %, which no scale would separate
        shares = sorted({point.x for _, points in lines for point in points})
        lines, earlier = _at_positions(lines, shares), _at_positions(earlier, shares)
        categories = [*map(percent_text, shares)]
    cases = [case for case, _ in lines]
    subjects = {case.subject for case in cases}
    old = {case.identity: points for case, points in earlier}
    every = [point for _, points in lines for point in points if point.is_known]
    for place, panel in enumerate(line_panels(cases, without, max_mixed)):
        common, names = common_and_distinct([cases[number] for number in panel], without)
        drawn = [
            Line(name, points, old.get(case.identity, ()), protocol_color(case))
            for name, (case, points) in zip(names, (lines[it] for it in panel), strict=True)
        ]
        own, own_title = {cases[number].subject for number in panel}, _capitalize(title)
        if len(own) == 1 < len(subjects):
            [subject] = own
            own_title = f"{subject}: {title}"
            common = common.removeprefix(subject.removesuffix(SEPARATE_ROLES)).removeprefix(", ")
        if place == 0:  # it also speaks for the protocols without any line
            own |= {result.case.subject for result in results} - subjects
        svg = plot(
            own_title,
            title_text(x) if categories else heading(x),
            heading(y),
            drawn,
            marked=marked,
            x_ticks=sorted({point.x for point in every}) if x == without else (),
            x_covers=[*x_covers, *(point.x for point in every)],
            categories=categories,
            y_covers=[value for point in every for value in (point.y, point.low, point.high)],
        )
        shown = [it for it in results if it.case.subject in own]
        uneven = remark_notes(shown, figure or y) if len(subjects) > 1 else ""
        notes = sentences(common, outcome_notes(shown, figure or y), uneven, note)
        yield Picture(own_title, svg, _legend(drawn, categories, marked=marked), notes)


def _at_positions(
    lines: Sequence[tuple[Case, Sequence[Point]]], values: Sequence[float]
) -> list[tuple[Case, Sequence[Point]]]:
    """Space the values evenly, and shift each line a little, so that equal ones stay visible."""
    shifts = (np.arange(len(lines)) - (len(lines) - 1) / 2) * min(0.06, 0.4 / max(len(lines), 1))
    return [
        (case, [it._replace(x=values.index(it.x) + shift) for it in points])
        for (case, points), shift in zip(lines, shifts.tolist(), strict=True)
    ]


def _legend(lines: Sequence[Line], categories: Sequence[str], *, marked: bool) -> list[LegendEntry]:
    styled = [*zip(lines, styles(lines), strict=True)]
    keys = [
        LegendEntry(
            line.name + _bound_suffix(line.points, categories), legend_mark(style, marked=marked)
        )
        for line, style in styled
    ]
    return keys + [
        LegendEntry(
            line.earlier_name + _bound_suffix(line.earlier, categories),
            legend_mark(style, marked=marked, faint=True),
        )
        for line, style in styled
        if line.earlier
    ]


def rate_note(results: Sequence[Result], figure: str) -> str:
    """A sentence with the rate at which searches measured this figure; "" without searches."""
    rate = common_rate_text(results)
    return f"Searches are compared {rate}." if rate and figure != THROUGHPUT else ""


def _bound_suffix(points: Sequence[Point], categories: Sequence[str] = ()) -> str:
    """Repeat the marks of the tooltips, which a printed picture lacks."""
    marked = [point for point in points if AT_LEAST in point.hint]
    if not marked:
        return ""
    places = ", ".join(
        categories[round(it.x)] if categories else format_short(it.x) for it in marked
    )
    return " (lower bound)" if len(marked) == len(points) else f" (lower bound at {places})"


def _capitalize(words: str) -> str:
    return words if words.startswith("p99") else words[:1].upper() + words[1:]
