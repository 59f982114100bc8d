"""Plots with bars, in which several series stand side by side for each category."""

import html
from collections.abc import Sequence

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
            hint = html.escape(f"{line.name}: {point.hint or value}")
            spread = f"M{(left + right) / 2:.1f} {ys.at(point.low):.1f}V{ys.at(point.high):.1f}"
            drawn.append(
                f'<g class="s{style.color}"><title>{hint}</title>'
                f"{_bar(style, left, min(y, zero), right - left, abs(zero - y))}"
                f'<path class="spread" d="{spread}"/></g>'
            )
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
            spread = f"M{xs.at(point.low):.1f} {y + 5}H{xs.at(point.high):.1f}"
            drawn.append(
                f'<g class="s{style.color}"><title>{html.escape(f"{line.name}: {point.hint}")}'
                f"</title>{_bar(style, xs.begin, y, xs.at(point.y) - xs.begin, ROW_HEIGHT - 4)}"
                f'<path class="spread" d="{spread}"/>'
                f'<text x="{xs.at(max(point.y, point.high)) + 5:.1f}" y="{y + 10}">'
                f"{text.value(point.y)}</text></g>"
            )
    return svg_element(f"{title}. {text.title}. {'; '.join(told)}.", height, drawn)


def bar_mark(style: Style) -> str:
    """A sample of a bar for the legend."""
    return (
        f'<svg class="key s{style.color}" viewBox="0 0 30 14" aria-hidden="true">'
        f"{_bar(style, 8, 1, 14, 12)}</svg>"
    )


def _bar(style: Style, x: float, y: float, width: float, height: float) -> str:
    """Further variants of a color are paler, so they get an outline."""
    return (
        f'<rect class="fill bar{" pale" * bool(style.variant)}" x="{x:.1f}" y="{y:.1f}"'
        f' width="{width:.1f}" height="{height:.1f}"{style.shade}/>'
    )
