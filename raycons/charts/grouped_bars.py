"""Plots with bars, in which several series stand side by side for each category."""

from collections.abc import Sequence

from raycons.charts import markup
from raycons.charts.plot import (
    BOTTOM,
    HEIGHT,
    LEFT,
    RIGHT,
    TOP,
    WIDTH,
    Line,
    Scale,
    Style,
    bar_name,
    budget_line,
    scale,
    styles,
    svg_element,
    ticks_below,
    ticks_left,
)
from raycons.charts.units import AxisText, axis_text

GROUP_WIDTH = 0.8  # as a share of the distance between two categories
NAME_HEIGHT, ROW_HEIGHT = 22, 15  # in `grouped_rows`, of a category's name and of a bar


def grouped_bars(
    title: str,
    x_title: str,
    y_title: str,
    series: Sequence[Line],
    categories: Sequence[str],
) -> str:
    """Draw an upright bar for each known point, with its spread. The y axis includes zero.

    The titles are as in `plot`. The `x` of each point is an index into `categories`.
    """
    known = [[point for point in line.points if point.is_known] for line in series]
    reach = [value for points in known for it in points for value in (it.y, it.low, it.high)]
    xs = Scale(-0.5, max(len(categories), 1) - 0.5, False, LEFT, WIDTH - RIGHT)
    ys = scale([0.0, *reach], HEIGHT - BOTTOM, TOP + 14)
    y_text = axis_text(y_title, [ys.least, ys.most])
    x_text = AxisText(x_title, categories=categories)
    drawn = [
        *ticks_below(xs, HEIGHT, x_text, HEIGHT - BOTTOM, range(len(categories))),
        *ticks_left(ys, y_text),
    ]
    step, zero, told = GROUP_WIDTH / max(len(series), 1), ys.at(0), []
    for place, (line, points, style) in enumerate(zip(series, known, styles(series), strict=True)):
        values = [f"{x_text.tick(point.x)} {y_text.value(point.y)}" for point in points]
        told.append(f"{line.name}: {', '.join(values) or 'no values'}")
        for point, value in zip(points, values, strict=True):
            begin = point.x - GROUP_WIDTH / 2 + place * step
            left, right, y = xs.at(begin + 0.05 * step), xs.at(begin + 0.95 * step), ys.at(point.y)
            bar = style.bar(left, min(y, zero), right - left, abs(zero - y))
            middle, low, high = (left + right) / 2, ys.at(point.low), ys.at(point.high)
            spread = markup.path("spread", f"M{middle:.1f} {low:.1f}V{high:.1f}")
            drawn.append(style.group(bar, spread, hint=f"{line.name}: {point.hint or value}"))
    return svg_element(f"{title}. {y_text.title}, by {x_title}. {'; '.join(told)}.", HEIGHT, drawn)


def grouped_rows(
    title: str,
    value_title: str,
    series: Sequence[Line],
    categories: Sequence[str],
    covers: Sequence[float] = (),
    budget: float | None = None,
) -> str:
    """As `grouped_bars`, but on its side, so that any number of long names fits.

    The axis includes `covers`, so that several plots share a scale. A line marks the `budget`.
    """
    group = NAME_HEIGHT + ROW_HEIGHT * len(series)
    height = group * len(categories) + BOTTOM + 4
    reach = [max(point.y, point.high) for line in series for point in line.points]
    xs = scale([0.0, budget or 0.0, *covers, *reach], 8.0, WIDTH - 66.0)
    text = axis_text(value_title, [xs.most])
    drawn = [*ticks_below(xs, height, text, 0), *budget_line(xs, height, text, budget)]
    drawn += (bar_name(name, group * number + 16) for number, name in enumerate(categories))
    told = []
    for place, (line, style) in enumerate(zip(series, styles(series), strict=True)):
        values = (f"{categories[round(it.x)]} {text.value(it.y)}" for it in line.points)
        told.append(f"{line.name}: {', '.join(values) or 'no values'}")
        for point in line.points:
            y = group * point.x + NAME_HEIGHT + ROW_HEIGHT * place
            end, low, high = xs.at(point.y), xs.at(point.low), xs.at(point.high)
            bar = style.bar(xs.begin, y, end - xs.begin, ROW_HEIGHT - 4)
            spread = markup.path("spread", f"M{low:.1f} {y + 5}H{high:.1f}")
            label = markup.text("", max(end, high) + 5, y + 10, text.value(point.y))
            drawn.append(style.group(bar, spread, label, hint=f"{line.name}: {point.hint}"))
    return svg_element(f"{title}. {text.title}. {'; '.join(told)}.", height, drawn)


def bar_mark(style: Style) -> str:
    """A sample of a bar for the legend."""
    return style.key(style.bar(8, 1, 14, 12))
