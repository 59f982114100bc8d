"""Series and durations as the plots of the benchmarks' report."""

import math
from collections.abc import Iterable, Sequence
from functools import partial

from markupsafe import Markup

from raycons.charts import plot
from raycons.dashboard.documents import Series
from raycons.util.formatting import format_span

SPAN_STEP_S = 50.0  # by which the time axis grows, so that it stands still in between
GAP_S = 8.0  # no line joins points that are further apart
MAX_POINTS = 100  # of a line; more would only slow the page
MAX_BATCH_POINTS = 60  # workers store their results in bursts, and a mean of two steps is smoother
MAX_BARS = 6
TIME_UNITS = ("days", 86_400), ("hours", 3600), ("minutes", 60), ("seconds", 1)

_plot = partial(plot.plot, marked=False, from_zero=True, filled=True)


def over_time(title: str, unit: str, series: Series, marked_ago_s: Sequence[float] = ()) -> Markup:
    """A plot of a series with points. A vertical line marks each of some past moments."""
    first = _first_s(series)
    step = math.ceil(len(series) / MAX_POINTS)
    lines = [plot.Line(title, _points(each, step)) for each in _stretches(series)]
    moments = [-ago_s for ago_s in marked_ago_s if -ago_s >= first]
    svg = _plot(title, "seconds from now", unit, lines, moments=moments, x_covers=(first, 0.0))
    return Markup(svg)  # the plot escapes its texts


def recent_outcomes(unit: str, done: Series, failed: Series) -> Markup:
    """As `over_time`, for the units that are done and those that fail."""
    parts = zip(_stretches(done), _stretches(failed), strict=False)
    lines = _outcome_lines(parts, math.ceil(len(done) / MAX_POINTS), any(y for _, y in failed))
    return _outcome_plot(unit, "seconds from now", lines, _first_s(done))


def outcomes(unit: str, done: Series, failed: Series, end: str) -> Markup:
    """The same for the whole life of a batch, up to the moment that `end` names."""
    name, unit_s = next(it for it in TIME_UNITS if -done[0][0] >= 5 * it[1] or it[1] == 1)
    done, failed = ([(at / unit_s, y) for at, y in series] for series in (done, failed))
    step = math.ceil(len(done) / MAX_BATCH_POINTS)
    lines = _outcome_lines([(done, failed)], step, any(y for _, y in failed))
    return _outcome_plot(unit, f"{name} from {end}", lines, done[0][0])


def _outcome_lines(
    parts: Iterable[tuple[Series, Series]], step: int, has_failures: bool
) -> list[plot.Line]:
    """With failures, every second line is theirs; the style sheet relies on that."""
    names = ("done", "failed") if has_failures else ("done",)
    return [
        plot.Line(name, _points(series, step))
        for part in parts
        for name, series in zip(names, part, strict=False)
        if series
    ]


def _outcome_plot(unit: str, x_title: str, lines: list[plot.Line], first: float) -> Markup:
    return Markup(_plot("Done and failed", x_title, unit, lines, x_covers=(first, 0.0)))


def _first_s(series: Series) -> float:
    return -SPAN_STEP_S * max(1, math.ceil(-series[0][0] / SPAN_STEP_S))


def _stretches(series: Series) -> list[Series]:
    """The parts between the times in which nothing was read.

    >>> _stretches([(-60, 1), (-59, 2), (0, 3)])
    [[(-60, 1), (-59, 2)], [(0, 3)]]
    """
    found: list[Series] = []
    for point in series:
        if not found or point[0] - found[-1][-1][0] > GAP_S:
            found.append([])
        found[-1].append(point)
    return found


def _points(series: Series, step: int) -> list[plot.Point]:
    parts = (series[at : at + step] for at in range(0, len(series), step))
    means = ((part[-1][0], sum(y for _, y in part) / len(part)) for part in parts)
    return [plot.Point(x, y, y, y) for x, y in means]


def histogram(buckets: Sequence[tuple[float, int]]) -> Markup:
    """How many units took up to each bound in seconds; neighbouring buckets share a bar."""
    step = math.ceil(len(buckets) / MAX_BARS)
    parts = [buckets[at : at + step] for at in range(0, len(buckets), step)]
    counts = [sum(count for _, count in part) for part in parts]
    rows = [plot.Point(count, 0, count, count) for count in counts]
    names = [f"up to {format_span(part[-1][0])}" for part in parts]
    return Markup(plot.bars("How long units take", "units", rows, names))
