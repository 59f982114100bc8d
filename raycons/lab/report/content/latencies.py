"""The latency at each location of the clients, its distribution, and its causes."""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from raycons.charts import markup
from raycons.charts.grouped_bars import bar_mark, grouped_rows
from raycons.charts.plot import (
    BOTTOM,
    MAX_SERIES,
    WIDTH,
    Line,
    Point,
    Style,
    bar_name,
    scale,
    svg_element,
    ticks_below,
)
from raycons.charts.units import axis_text
from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.bench.suite.statistics import MIN_SAMPLES
from raycons.lab.report.analysis.locations import at_location
from raycons.lab.report.analysis.lower_bounds import bound_notes, is_lower_bound
from raycons.lab.report.analysis.ranking import Ranking, rankings
from raycons.lab.report.analysis.searches import is_search
from raycons.lab.report.elements.curves import cumulative, line_pictures, median_text
from raycons.lab.report.elements.formatting import (
    common_and_distinct,
    figure_text,
    heading,
    outcome_notes,
    protocol_color,
    reaches_seconds,
    sentences,
)
from raycons.lab.report.elements.parts import LegendEntry, Picture, Section, Table, legend_of
from raycons.lab.report.loading import LoadedSuite

FIGURES = {"p50_ms": "Median latency", "p99_ms": "p99 latency"}
MAX_WORKLOADS = 6  # that get pictures
ROUGH = f"A rough p99: some locations had under {MIN_SAMPLES['p99_ms']} operations per round."
OWN_RATES = "Each search is shown at its own highest rate."

BREAKDOWN_TITLE = "Where the median and the p99 go"
ROWS = {"p50_ms": "median", "p99_ms": "p99"}
COLORS = {"network": 0, "disk": 1, "queue": 2, "timeout": 3, "processing": 4, "unknown": 7}
NAME_HEIGHT, ROW_HEIGHT, LEFT = 24, 18, 62.0
BREAKDOWN_WORDS = (
    "Each bar splits a latency into the causes on its critical path. A queue is a wait for other "
    "work, such as an earlier sync or room in the window. The bars come from one short run per "
    "protocol with recording on, so their totals can differ from the measured percentiles."
)

Breakdown = Mapping[str, Mapping[str, float]]


def latency_sections(reading: LoadedSuite) -> Iterator[Section]:
    """The sections of a grid; a profile has none."""
    loads = [result for result in reading.results if result.case.is_load]
    if not (reading.is_grid and loads):
        return
    groups = [_side_by_side(ranking, loads) for ranking in rankings(reading)]
    shown, omitted = groups[:MAX_WORKLOADS], [*_omitted(groups, loads)]
    if placed := [*filter(_has_locations, loads)]:
        words = [
            "Each result is the median of the rounds, and the thin lines span their range.",
            *bound_notes(placed),
            *omitted,
        ]
        charted = [result for group in shown for result in group]
        pictures = [it for group in shown for it in location_pictures(group, charted)]
        tables = [_table(placed, figure) for figure in FIGURES]
        yield Section("locations", "Latency by location", words, pictures, tables)
    shown = [group for group in shown if not any(map(is_search, group))]
    if pictures := [*_distributions(reading, shown)]:
        words = [
            "The curves show the share of operations that completed within a given time, over all"
            " rounds. Each location is weighted by its clients. Protocols with equal latencies hide"
            " each other's curves.",
            *omitted,
        ]
        yield Section("distribution", "Distribution of latencies", words, pictures)


def location_pictures(
    group: Sequence[Result], scale_of: Sequence[Result] = ()
) -> Iterator[Picture]:
    """The median and the p99 of these cases, on axes that also fit those in `scale_of`."""
    if not (placed := [*filter(_has_locations, group)]):
        return
    places = _places(placed)
    common, names = common_and_distinct([result.case for result in placed])
    for figure, name in FIGURES.items():
        series = [
            Line(
                label + " (lower bound)" * is_lower_bound(result, figure),
                [*_points(result, places, figure)],
                color=protocol_color(result.case),
            )
            for label, result in zip(names, placed, strict=True)
        ]
        covers = [v for it in scale_of for at in places for v in at_location(it, at).values(figure)]
        note = sentences(common, *_notes(placed, figure), outcome_notes(group))
        yield location_picture(f"{name} by location", figure, series, places, note, covers)


def location_picture(
    title: str,
    figure: str,
    series: Sequence[Line],
    places: Sequence[str],
    note: str,
    covers: Sequence[float] = (),
    budget_ms: float | None = None,
) -> Picture:
    """A group of bars for each place."""
    svg = grouped_rows(title, heading(figure), series, places, covers, budget_ms)
    return Picture(title, svg, legend_of(series, bar_mark), note)


def rough_p99(results: Sequence[Result]) -> str:
    """A sentence if a location had too few operations for a p99, or else ""."""
    places = (it for result in results for one in result.rounds for it in one.by_location.values())
    return ROUGH * any(figures["operations"] < MIN_SAMPLES["p99_ms"] for figures in places)


def _side_by_side(ranking: Ranking, loads: Sequence[Result]) -> list[Result]:
    """All loads of a workload if they fit in a picture, or else one of each protocol."""
    names = {result.case.name for setup in ranking.setups for result in setup.results}
    own = [result for result in loads if result.case.name in names]
    return own if len(own) <= MAX_SERIES else [it.results[0] for it in ranking.best_by_protocol]


def _has_locations(result: Result) -> bool:
    return any(taken.by_location for taken in result.rounds)


def _places(results: Sequence[Result]) -> list[str]:
    return [*dict.fromkeys(place for result in results for place in result.case.locations)]


def _points(result: Result, places: Sequence[str], figure: str) -> Iterator[Point]:
    for x, place in enumerate(places):
        if (own := at_location(result, place)).values(figure):
            y = own.spread(figure)
            yield Point(x, y.median, y.min, y.max, f"{place}, {median_text(figure, own)}")


def _notes(results: Sequence[Result], figure: str) -> Iterator[str]:
    if figure == "p99_ms":
        yield rough_p99(results)
    if any(map(is_search, results)):
        yield OWN_RATES


def _table(results: Sequence[Result], figure: str) -> Table:
    places = _places(results)
    common, labels = common_and_distinct([result.case for result in results])
    cells = [[at_location(result, place) for place in places] for result in results]
    is_long = reaches_seconds((cell for row in cells for cell in row), figure)
    rows = [
        [label, *(figure_text(cell, figure, with_unit=is_long) for cell in row)]
        for label, row in zip(labels, cells, strict=True)
    ]
    name = f"{FIGURES[figure]} by location{'' if is_long else ', ms'}"
    caption = "; ".join(filter(None, [f"{name}: median (range of the rounds)", common]))
    return Table(sentences(caption, *_notes(results, figure)).rstrip("."), ["case", *places], rows)


def _distributions(reading: LoadedSuite, groups: Sequence[Sequence[Result]]) -> Iterator[Picture]:
    drawn = [[line for it in group for line in _distribution(reading, it)] for group in groups]
    covers = [point.x for lines in drawn for _, points in lines for point in points]
    for group, lines in zip(groups, drawn, strict=True):
        if lines:
            yield from line_pictures(
                "distribution of latencies",
                "latency_ms",
                "operations_percent",
                lines,
                marked=False,
                results=group,
                max_mixed=len(lines),
                x_covers=covers,
                note="Operations without a response are left out." * bool(bound_notes(group)),
            )


def _distribution(reading: LoadedSuite, result: Result) -> Iterator[tuple[Case, list[Point]]]:
    if rounds := reading.latencies(result).values():
        times_s = np.concatenate([times_s for times_s, _ in rounds])
        weights = np.concatenate([np.ones(len(it)) if own is None else own for it, own in rounds])
        yield result.case, cumulative(times_s, weights)


def _omitted(groups: Sequence[Sequence[Result]], loads: Sequence[Result]) -> Iterator[str]:
    if len(groups) > MAX_WORKLOADS:
        yield (
            f"The charts show the first {MAX_WORKLOADS} of {len(groups)} workloads. To draw others,"
            " use Results.samples()."
        )
    if sum(map(len, groups)) < len(loads):
        yield f"With more than {MAX_SERIES} cases, a chart shows the best setup of each protocol."


def breakdown_sections(reading: LoadedSuite) -> Iterator[Section]:
    """A section that shows where the median and the p99 go, if any result has a breakdown."""
    if results := [result for result in reading.results if result.breakdown]:
        common, names = common_and_distinct([result.case for result in results])
        groups = [(name, it.breakdown) for name, it in zip(names, results, strict=True)]
        used = {it for _, rows in groups for row in rows.values() for it, ms in row.items() if ms}
        legend = [LegendEntry(it, bar_mark(Style(COLORS[it]))) for it in COLORS if it in used]
        picture = Picture(BREAKDOWN_TITLE, _stacked_rows(groups), legend, common)
        yield Section("breakdown", "What the latency consists of", [BREAKDOWN_WORDS], [picture])


def _stacked_rows(groups: list[tuple[str, Breakdown]]) -> str:
    group_height = NAME_HEIGHT + ROW_HEIGHT * len(ROWS)
    height = group_height * len(groups) + BOTTOM + 4
    totals = [sum(row.values()) for _, rows in groups for row in rows.values()]
    xs = scale([0.0, *totals], LEFT, WIDTH - 66.0)
    text = axis_text("latency (ms)", [xs.most])
    drawn, told = [*ticks_below(xs, height, text, 0)], []
    for number, (name, rows) in enumerate(groups):
        drawn.append(bar_name(name, group_height * number + 18))
        for place, (figure, label) in enumerate(ROWS.items()):
            y, total_ms = group_height * number + NAME_HEIGHT + ROW_HEIGHT * place, 0.0
            parts = {f"{it} {text.value(ms)}": (it, ms) for it, ms in rows[figure].items() if ms}
            told.append(f"{name} {label}: {', '.join(parts)}")
            for hint, (cause, ms) in parts.items():
                x, total_ms = xs.at(total_ms), total_ms + ms
                style = Style(COLORS[cause])
                bar = style.bar(x, y, xs.at(total_ms) - x, ROW_HEIGHT - 4)
                drawn.append(style.group(bar, hint=hint))
            drawn.append(markup.text("end", LEFT - 6, y + 11, label))
            drawn.append(markup.text("", xs.at(total_ms) + 5, y + 11, text.value(total_ms)))
    return svg_element(f"{BREAKDOWN_TITLE}. {'; '.join(told)}.", height, drawn)
