"""Series and durations as the plots of the benchmarks' report."""

from __future__ import annotations

import math
from collections.abc import Sequence

from markupsafe import Markup

from raycons.dashboard.documents import Series
from raycons.dashboard.formatting import duration
from raycons.report import plot

MIN_SPAN_S = 50.0  # of the time axis
MAX_POINTS = 100  # of a line; more would only slow the page
MAX_BARS = 6


def over_time(title: str, unit: str, series: Series, marked_ago_s: Sequence[float] = ()) -> Markup:
    """A plot of a series with points. A vertical line marks each of some past moments."""
    first = min(-MIN_SPAN_S, series[0][0])
    svg = plot.plot(
        title,
        "seconds from now",
        unit,
        [plot.Line(title, _points(series))],
        marked=False,
        moments=[-ago_s for ago_s in marked_ago_s if -ago_s >= first],
        from_zero=True,
        x_covers=(first, 0.0),
    )
    return Markup(svg)  # the plot escapes its texts


def _points(series: Series) -> list[plot.Point]:
    step = math.ceil(len(series) / MAX_POINTS)
    parts = (series[at : at + step] for at in range(0, len(series), step))
    means = ((part[-1][0], sum(y for _, y in part) / len(part)) for part in parts)
    return [plot.Point(x, y, y, y) for x, y in means]


def histogram(buckets: Sequence[tuple[float, int]]) -> Markup:
    """How many units took up to each bound in seconds; neighbouring buckets share a bar."""
    step = math.ceil(len(buckets) / MAX_BARS)
    parts = [buckets[at : at + step] for at in range(0, len(buckets), step)]
    counts = [sum(count for _, count in part) for part in parts]
    rows = [plot.Point(count, 0, count, count) for count in counts]
    names = [f"up to {duration(part[-1][0])}" for part in parts]
    return Markup(plot.bars("How long units take", "units", rows, names))
