"""The latency at each location of the clients, and the distribution of all latencies."""

import math
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from raycons.charts.grouped_bars import bar_mark, grouped_bars
from raycons.charts.plot import Line, Point, styles
from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.bench.suite.statistics import MIN_SAMPLES
from raycons.lab.report.analysis.lower_bounds import bound_notes, is_lower_bound
from raycons.lab.report.analysis.noise import figure_spread
from raycons.lab.report.analysis.searches import is_search
from raycons.lab.report.elements.curves import cumulative, line_pictures, median_text, panels
from raycons.lab.report.elements.formatting import (
    IMPLIED,
    ROLES,
    common_and_distinct,
    figure_text,
    heading,
    outcome_notes,
    protocol_color,
    reaches_seconds,
    roles_text,
    sentences,
)
from raycons.lab.report.elements.parts import LegendEntry, Picture, Section, Table
from raycons.lab.report.loading import LoadedSuite

FIGURES = {"p50_ms": "Median latency", "p99_ms": "p99 latency"}
MAX_POINTS = 6  # of the grid that get pictures
FEW_SAMPLES = f"A rough p99: some locations had under {MIN_SAMPLES['p99_ms']} operations per round."
OWN_RATES = "Each search is shown at its own highest rate."


def latency_sections(reading: LoadedSuite) -> Iterator[Section]:
    """The sections of a grid; a profile has none."""
    if not reading.is_grid:
        return
    groups = side_by_side(_loads(reading))
    if placed := [it for group in groups for it in group if _has_locations(it)]:
        words = [
            "The clients are spread evenly over the locations. Each result is the median of the"
            " rounds, and the thin lines span their range.",
            *bound_notes(placed),
            *_omitted(groups),
        ]
        pictures = [it for group in groups[:MAX_POINTS] for it in location_pictures(group, placed)]
        tables = [_table(placed, figure) for figure in FIGURES]
        yield Section("locations", "Latency by location", words, pictures, tables)
    groups = side_by_side([result for result in _loads(reading) if not is_search(result)])
    if pictures := [*_distributions(reading, groups[:MAX_POINTS])]:
        words = [
            "The curves show the share of operations that completed within a given time, over all"
            " clients and rounds. In a closed loop, faster clients contribute more operations."
            " Protocols with equal latencies hide each other's curves.",
            *_omitted(groups),
        ]
        yield Section("distribution", "Distribution of latencies", words, pictures)


def side_by_side(results: Sequence[Result]) -> list[list[Result]]:
    """Group the cases by the parameters that all protocols have."""
    own = {*IMPLIED, *(name for result in results for name in result.case.inapplicable)}
    if any(roles_text(result.case.parameters) for result in results):
        own |= {*ROLES}
    own |= {name for result in results for name in result.case.setting_names}
    groups: dict[object, list[Result]] = {}
    for result in results:
        point = frozenset(it for it in result.case.parameters.items() if it[0] not in own)
        groups.setdefault(point, []).append(result)
    return [
        [group[number] for number in panel]
        for group in groups.values()
        for panel in panels([result.case for result in group])
    ]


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
                [_point(result, places, place, figure) for place in places],
                color=protocol_color(result.case),
            )
            for label, result in zip(names, placed, strict=True)
        ]
        covers = [v for it in scale_of for at in _places([it]) for v in _at(it, at).values(figure)]
        title = f"{name} by location"
        legend = [
            LegendEntry(line.name, bar_mark(style))
            for line, style in zip(series, styles(series), strict=True)
        ]
        svg = grouped_bars(
            title, "location of the clients", heading(figure), series, places, covers
        )
        note = sentences(common, *_notes(placed, figure), outcome_notes(group))
        yield Picture(title, svg, legend, note)


def _loads(reading: LoadedSuite) -> list[Result]:
    return [result for result in reading.results if result.case.family in ("throughput", "rate")]


def _has_locations(result: Result) -> bool:
    return any(taken.by_location for taken in result.rounds)


def _places(results: Sequence[Result]) -> list[str]:
    return [*dict.fromkeys(place for result in results for place in result.case.locations)]


def _at(result: Result, place: str) -> Result:
    """The result with the latencies of one place. Losses still count for all places."""
    rounds = (
        replace(
            taken,
            figures={name: value for name, value in taken.figures.items() if name not in FIGURES}
            | dict(taken.by_location.get(place, {})),
        )
        for taken in result.rounds
    )
    return replace(result, rounds=tuple(rounds), pooled={})


def _point(result: Result, places: Sequence[str], place: str, figure: str) -> Point:
    x, own = places.index(place), _at(result, place)
    if not own.values(figure):
        return Point(x, math.nan, math.nan, math.nan)
    return Point(x, *figure_spread(own, figure), f"{place}, {median_text(figure, own)}")


def _notes(results: Sequence[Result], figure: str) -> Iterator[str]:
    rounds = (taken for result in results for taken in result.rounds)
    counts = (figures["operations"] for taken in rounds for figures in taken.by_location.values())
    if min(counts) < MIN_SAMPLES.get(figure, 0):
        yield FEW_SAMPLES
    if any(map(is_search, results)):
        yield OWN_RATES


def _table(results: Sequence[Result], figure: str) -> Table:
    places = _places(results)
    common, labels = common_and_distinct([result.case for result in results])
    cells = [[_at(result, place) for place in places] for result in results]
    is_long = reaches_seconds((cell for row in cells for cell in row), figure)
    rows = [
        [label, *(figure_text(cell, figure, with_unit=is_long) for cell in row)]
        for label, row in zip(labels, cells, strict=True)
    ]
    name = f"{FIGURES[figure]} by location{'' if is_long else ', ms'}"
    caption = "; ".join(filter(None, [f"{name}: median (range of the rounds)", common]))
    return Table(sentences(caption, *_notes(results, figure)).rstrip("."), ["case", *places], rows)


def _distributions(reading: LoadedSuite, groups: Sequence[Sequence[Result]]) -> Iterator[Picture]:
    drawn: list[list[tuple[Case, list[Point]]]] = [
        [line for it in group for line in cumulative([it], {it.case.name: reading.latencies(it)})]
        for group in groups
    ]
    covers = [point.x for lines in drawn for _, points in lines for point in points]
    for group, lines in zip(groups, drawn, strict=True):
        pictures = line_pictures(
            "distribution of latencies",
            "latency_ms",
            "operations_percent",
            lines,
            marked=False,
            results=group,
            max_mixed=len(lines),
            x_covers=covers,
        )
        lost = "Operations without a response are left out." * bool(bound_notes(group))
        yield from (it._replace(note=sentences(it.note, lost)) for it in pictures if lines)


def _omitted(groups: Sequence[Sequence[Result]]) -> Iterator[str]:
    if len(groups) > MAX_POINTS:
        yield (
            f"The charts show the first {MAX_POINTS} of {len(groups)} points of the grid. To draw"
            " others, use Results.samples()."
        )
