"""A plot with upright bars, in which several series stand side by side for each category."""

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
    scale,
    styles,
    svg_element,
    ticks_below,
    ticks_left,
)
from raycons.charts.units import AxisText, axis_text

GROUP_WIDTH = 0.8  # as a share of the distance between two categories


def grouped_bars(
    title: str,
    x_title: str,
    y_title: str,
    series: Sequence[Line],
    categories: Sequence[str],
    covers: Sequence[float] = (),
) -> str:
    """Draw a bar for each known point, with its spread. The y axis is linear and includes zero.

    Args:
        title: the beginning of the text alternative.
        x_title: the title of the x axis.
        y_title: the title of the y axis, with its unit.
        series: the `x` of each point is an index into `categories`.
        categories: the names of the groups.
        covers: values that the y axis includes, so that several plots share a scale.
    """
    known = [[point for point in line.points if point.is_known] for line in series]
    reach = [value for points in known for it in points for value in (it.y, it.low, it.high)]
    xs = Scale(-0.5, max(len(categories), 1) - 0.5, False, LEFT, WIDTH - RIGHT)
    ys = scale([0.0, *covers, *reach], HEIGHT - BOTTOM, TOP + 14)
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
