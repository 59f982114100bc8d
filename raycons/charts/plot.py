"""Plots as SVG with the colours of the page, so that one picture works in light and dark mode.

Their viewBox is about as wide as a phone, so that text stays readable on a narrow page.
"""

import math
import statistics
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from raycons.charts import markup
from raycons.charts.units import AxisText, axis_text

WIDTH, HEIGHT = 420, 270
LEFT, RIGHT, TOP, BOTTOM = 50, 20, 12, 44
BAR = 38  # the height of a bar with its name, in pixels
LETTER_WIDTH = 0.56  # on average in a wide font, relative to its size
MAX_SERIES = 8  # distinguishable colours, marks and dashes
MARKS = (
    "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0z",  # a circle
    "M-3.7-3.7h7.4v7.4h-7.4z",
    "M0-5l4.8 8.4h-9.6z",
    "M0-5.2l5.2 5.2l-5.2 5.2l-5.2-5.2z",
    "M0 5l4.8-8.4h-9.6z",
    "M-1.6-5h3.2v3.4h3.4v3.2h-3.4v3.4h-3.2v-3.4h-3.4v-3.2h3.4z",
    "M5 0l-8.4 4.8v-9.6z",
    "M-4.2-4.2h8.4l-8.4 8.4h8.4z",
)
DASHES = ("4 3", "1.5 2.5", "9 2 2 2", "12 4", "2 6", "6 2 2 2 2 2", "7 7")  # of further variants
# Above this ratio of the largest to the smallest value, the scale is logarithmic.
LOG_SCALE_RATIO = 20.0
FAINT = {"opacity": ".45", "stroke_dasharray": "2 3"}


class Point(NamedTuple):
    """A median with its spread, and the text of its tooltip. NaN leaves a gap in a line."""

    x: float
    y: float
    low: float
    high: float
    hint: str = ""

    @property
    def is_known(self) -> bool:
        """Whether the point can be drawn."""
        return math.isfinite(self.x) and math.isfinite(self.y)


class Style(NamedTuple):
    """The look of a series. Those of one color differ in their marks and dashes, or shades."""

    color: int
    variant: int = 0

    def group(self, *parts: str, hint: str = "") -> str:
        """The element that gives its color to the parts."""
        return markup.group(f"s{self.color}", *parts, hint=hint)

    def line(self, d: str) -> str:
        pattern = DASHES[(self.variant - 1) % len(DASHES)]
        return markup.path("line", d, style=f"stroke-dasharray: {pattern}" if self.variant else "")

    def mark(self, x: float, y: float) -> str:
        shape = MARKS[(self.color + self.variant) % len(MARKS)]
        return markup.path("fill", shape, transform=f"translate({x:.1f} {y:.1f})")

    def bar(self, x: float, y: float, width: float, height: float, *, outlined: bool = True) -> str:
        """Further variants of a color are paler, so they can get an outline."""
        kind = "fill bar pale" if outlined and self.variant else "fill bar"
        shade = f"{0.5**self.variant:.2f}" if self.variant else ""
        return markup.rect(kind, x, y, width, height, fill_opacity=shade)

    def key(self, sample: str) -> str:
        """The element around a sample for the legend."""
        kind = f"key s{self.color}"
        return markup.element("svg", kind, sample, viewBox="0 0 30 14", aria_hidden="true")


class Line(NamedTuple):
    """The points of one line, with its name."""

    name: str
    points: Sequence[Point]
    earlier: Sequence[Point] = ()  # the same in an earlier run, drawn faintly
    color: int | None = None  # by default, its position among the lines

    @property
    def earlier_name(self) -> str:
        return f"{self.name}, earlier run"


def styles(lines: Sequence[Line]) -> list[Style]:
    """The style of each line of a plot.

    >>> [tuple(it) for it in styles([Line("a", []), Line("b", [], color=0), Line("c", [])])]
    [(0, 0), (0, 1), (2, 0)]
    """
    colors = [n if line.color is None else line.color for n, line in enumerate(lines)]
    return [Style(color, colors[:n].count(color)) for n, color in enumerate(colors)]


class Scale(NamedTuple):
    """Maps values to pixels."""

    least: float
    most: float
    is_log: bool
    begin: float
    end: float

    def at(self, value: float) -> float:
        """The position of a value, limited to the ends of the scale."""
        low, high = self._transform(self.least), self._transform(self.most)
        share = (self._transform(min(max(value, self.least), self.most)) - low) / (high - low)
        return self.begin + share * (self.end - self.begin)

    def _transform(self, value: float) -> float:
        return math.log10(value) if self.is_log else value


def scale(values: Sequence[float], begin: float, end: float) -> Scale:
    """A scale for these values, which begins at zero, or is logarithmic for a wide range."""
    least, most = min(values), max(values)
    if least > 0 and most / least > LOG_SCALE_RATIO:
        return Scale(_round_down(least), _round_up(most), True, begin, end)
    return _linear(min(least, 0.0), most, begin, end)


def _x_scale(values: Sequence[float], moments: Sequence[float], *, from_zero: bool) -> Scale:
    """The scale of an x axis, which is logarithmic only if that spreads the points more evenly.

    A wide range is not enough: the first sample of a time series can be arbitrarily close to zero.
    An axis with moments shows time, so it is always linear.
    """
    covered = [*values, *moments]
    least = min(*covered, 0.0) if from_zero else min(covered)
    linear = _linear(least, max(covered), LEFT, WIDTH - RIGHT)
    wide = scale(covered, linear.begin, linear.end)
    if moments or not wide.is_log:
        return linear
    return wide if _skew([*map(math.log, values)]) < _skew(values) else linear


def _skew(values: Sequence[float]) -> float:
    """The distance of the median from the middle of the range, as a share of the range."""
    least, most = min(values), max(values)
    return abs((statistics.median(values) - least) / (most - least) - 0.5)


def ticks(scale: Scale) -> list[float]:
    """About five round values on a scale.

    >>> ticks(Scale(0, 100, False, 0, 1)), ticks(Scale(1, 100, True, 0, 1))
    ([0.0, 20.0, 40.0, 60.0, 80.0, 100.0], [1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0])
    """
    if not scale.is_log:
        step = round_step((scale.most - scale.least) / 5)
        first, last = math.ceil(scale.least / step - 1e-9), math.floor(scale.most / step + 1e-9)
        return [step * number for number in range(first, last + 1)]
    decades = range(math.floor(math.log10(scale.least)), math.ceil(math.log10(scale.most)) + 1)
    factors = (1, 2, 5) if scale.most <= 200 * scale.least else (1,)
    found = [float(f"{factor}e{decade}") for decade in decades for factor in factors]
    return [value for value in found if scale.least <= value <= scale.most]


def plot(
    title: str,
    x_title: str,
    y_title: str,
    lines: Sequence[Line],
    *,
    marked: bool = True,
    moments: Sequence[float] = (),
    from_zero: bool = False,
    x_covers: Sequence[float] = (),
    filled: bool = False,
    x_ticks: Sequence[float] = (),
    y_covers: Sequence[float] = (),
    categories: Sequence[str] = (),
) -> str:
    """A plot with lines.

    Args:
        title: the beginning of the text alternative.
        x_title: the title of the x axis, with its unit.
        y_title: the title of the y axis, with its unit.
        lines: up to MAX_SERIES lines.
        marked: whether to draw the points with their spread.
        moments: positions on the x axis to mark with a vertical line.
        from_zero: whether the y axis always begins at zero.
        x_covers: positions that the x axis includes, besides those of the points.
        filled: whether to shade the area below each line.
        x_ticks: the positions to label on the x axis, in order; by default, round values.
        y_covers: values that the y axis includes, so that several plots share a scale.
        categories: names for the positions 0, 1, ... on the x axis, instead of numbers.
    """
    points = [point for line in lines for point in (*line.points, *line.earlier)]
    covered = [*x_covers, *(point.x for point in points if math.isfinite(point.x))]
    if categories:
        xs = Scale(-0.5, len(categories) - 0.5, False, LEFT, WIDTH - RIGHT)
        x_text, x_ticks = AxisText(x_title, categories=categories), range(len(categories))
    else:
        xs = _x_scale(covered or [0.0], moments, from_zero=marked)
        x_text = axis_text(x_title, x_ticks or [xs.least, xs.most])
    reach = [value for one in points if one.is_known for value in (one.y, one.low, one.high)]
    reach += y_covers
    ys = scale([0.0, *reach] if from_zero or not reach else reach, HEIGHT - BOTTOM, TOP + 14)
    y_text = axis_text(y_title, [ys.least, ys.most])
    drawn = [*ticks_below(xs, HEIGHT, x_text, TOP + 14, x_ticks), *ticks_left(ys, y_text)]
    drawn += (markup.path("moment", f"M{xs.at(at):.1f} {TOP + 14}V{ys.begin}") for at in moments)
    earlier = {n: Line(it.earlier_name, it.earlier) for n, it in enumerate(lines) if it.earlier}
    looks = styles(lines)
    for number, line in earlier.items():
        drawn.append(markup.group("", _line(looks[number], line, xs, ys, marked=marked), **FAINT))
    for style, line in zip(looks, lines, strict=True):
        if filled:
            drawn.append(_area(style, line, xs, ys))
        drawn.append(_line(style, line, xs, ys, marked=marked))
    return svg_element(alt_text(title, x_text, y_text, [*lines, *earlier.values()]), HEIGHT, drawn)


def alt_text(title: str, x: AxisText, y: AxisText, lines: Sequence[Line]) -> str:
    """The text alternative: the first, last and highest point of each line."""
    told = []
    for line in lines:
        points = [point for point in line.points if point.is_known]
        if not points:
            told.append(f"{line.name}: no values")
            continue
        first, last = points[0], points[-1]
        top = max(points, key=lambda point: point.y)
        ends = (
            f"from {y.value(first.y)} at {x.value(first.x)}"
            f" to {y.value(last.y)} at {x.value(last.x)}"
        )
        peak = "" if top in (first, last) else f", at most {y.value(top.y)} at {x.value(top.x)}"
        gaps = ", with gaps" if len(points) < len(line.points) else ""
        told.append(f"{line.name}: {ends}{peak}{gaps}")
    return f"{title}. {y.title}, against {x.title}. {'; '.join(told)}."


def bars(
    title: str,
    x_title: str,
    rows: Sequence[Point],
    names: Sequence[str],
    origin: float = 0.0,
    covers: Sequence[float] = (),
    colors: Sequence[int] = (),
    budget: float | None = None,
) -> str:
    """A plot with a bar for each value and its spread.

    Args:
        title: the beginning of the text alternative.
        x_title: the title of the axis, with its unit.
        rows: `x` is the value, `low` and `high` its spread; `y` is not used. If `x` is NaN, the
            row shows its `hint` instead of a bar.
        names: the names of the rows.
        origin: the value at which bars begin. It is 1 for ratios, whose scale is logarithmic, so
            that 0.5 and 2 have the same distance from it.
        covers: values that the axis includes, so that several plots share a scale.
        colors: that of each row; by default, all have the first one.
        budget: a limit to mark with a line.
    """
    height = BAR * len(rows) + BOTTOM + 4
    known = [row for row in rows if row.is_known]
    values = [origin, budget or origin, *covers]
    values += (value for row in known for value in (row.x, row.low, row.high))
    ends = 8.0, WIDTH - 76.0
    if origin:
        xs = Scale(_round_down(min(values)), _round_up(max(values) * 1.01), True, *ends)
    else:
        xs = _linear(0.0, max(values), *ends)
    text = axis_text(x_title, [xs.most])
    drawn = [*ticks_below(xs, height, text, 0), *budget_line(xs, height, text, budget)]
    begin = xs.at(origin)
    for number, (row, name) in enumerate(zip(rows, names, strict=True)):
        y = BAR * number + 16
        if not row.is_known:
            drawn += bar_name(name, y), markup.text("missing", 8, y + 15, row.hint)
            continue
        x, style = xs.at(row.x), Style(colors[number] if colors else 0)
        bar = style.bar(min(begin, x), y + 5, max(abs(x - begin), 1), 10)
        spread = markup.path("spread", f"M{xs.at(row.low):.1f} {y + 10}H{xs.at(row.high):.1f}")
        end = xs.at(max(row.high, row.x, origin))
        label = markup.text("value", end + 6, y + 14, text.value(row.x))
        drawn.append(style.group(bar, spread, bar_name(name, y), label, hint=row.hint))
    told = "; ".join(
        f"{name}: {text.value(row.x) if row.is_known else row.hint}"
        for name, row in zip(names, rows, strict=True)
    )
    return svg_element(f"{title}. {text.title}. {told}.", height, drawn)


def stacked_bars(
    title: str,
    x_title: str,
    rows: Sequence[Sequence[float]],
    names: Sequence[str],
    parts: Sequence[str],
    colors: Sequence[int] = (),
) -> str:
    """Like `bars`, but each row has the lengths of the named `parts`, in shades of its color."""
    height = BAR * len(rows) + BOTTOM + 4
    xs = _linear(0.0, max(map(sum, rows)), 8.0, WIDTH - RIGHT)
    text = axis_text(x_title, [xs.most])
    drawn = [*ticks_below(xs, height, text, 0)]
    for place, (row, name) in enumerate(zip(rows, names, strict=True)):
        y = BAR * place + 16
        drawn.append(bar_name(name, y))
        end = 0.0
        for number, (part, length) in enumerate(zip(parts, row, strict=True)):
            begin, end = end, end + length
            style = Style(colors[place] if colors else 0, number)
            width = max(xs.at(end) - xs.at(begin), 1)
            bar = style.bar(xs.at(begin), y + 5, width, 10, outlined=False)
            drawn.append(style.group(bar, hint=f"{part}: {text.value(length)}"))
    told = f"{', then '.join(parts)}. {'; '.join(names)}"
    return svg_element(f"{title}. {text.title}. {told}.", height, drawn)


def legend_mark(style: Style, *, marked: bool = True, faint: bool = False) -> str:
    """A sample of a line for the legend."""
    sample = style.line("M1 7H29") + (style.mark(15, 7) if marked else "")
    return style.key(markup.group("", sample, **FAINT) if faint else sample)


def bar_name(name: str, y: int) -> str:
    """The name above a bar; a long one gets a smaller font, so that it is not clipped."""
    size = (WIDTH - 16) / (LETTER_WIDTH * max(len(name), 1))
    style = f"font-size: {min(size, 12):.1f}px" if size < 14 else ""
    return markup.text("name", 8, y, name, style=style)


def budget_line(xs: Scale, height: int, text: AxisText, budget: float | None) -> Iterator[str]:
    """A vertical line at a limit, if there is one. Its label is beside the title of the axis."""
    if budget is not None:
        yield markup.path("moment", f"M{xs.at(budget):.1f} 0V{height - BOTTOM}")
        yield markup.path("moment", f"M8 {height - 12}h24")
        yield markup.text("title", 38, height - 8, f"budget: {text.value(budget)}")


def svg_element(told: str, height: int, drawn: Sequence[str]) -> str:
    """The element around a plot, with `told` as its text alternative."""
    box = f"0 0 {WIDTH} {height}"
    return markup.element("svg", "", *drawn, viewBox=box, role="img", aria_label=told)


def ticks_left(ys: Scale, text: AxisText) -> Iterator[str]:
    """The y axis, with its grid lines."""
    size = "font-size: 10.5px" * text.has_own_units
    for value in ticks(ys):
        y = ys.at(value)
        yield markup.path("grid", f"M{LEFT} {y:.1f}H{WIDTH - RIGHT}")
        yield markup.text("end", LEFT - 6, y + 4, text.tick(value), style=size)
    yield markup.text("title", 4, TOP + 1, text.title)


def ticks_below(
    xs: Scale, height: int, text: AxisText, top: int, values: Sequence[float] = ()
) -> Iterator[str]:
    """The x axis, with grid lines up to `top`."""
    taken, base = -math.inf, height - BOTTOM
    for value in values or ticks(xs):
        x, words = xs.at(value), text.tick(value)
        yield markup.path("grid", f"M{x:.1f} {top}V{base}")
        if text.categories:  # unlike a number, a name that is left out cannot be inferred
            # Names that would overlap alternate between two lines, and then shrink.
            longest = max(1, *map(len, text.categories))
            room = (xs.end - xs.begin) / len(values) / (LETTER_WIDTH * longest)
            lines = 1 if room >= 10 else 2
            size = f"font-size: {min(lines * room, 10.5):.1f}px" * (room < 14)
            y = base + 14 + 11 * (round(value) % lines)
            yield markup.text("middle", x, y, words, style=size)
        elif x - 4 * len(words) > taken:
            yield markup.text("middle", x, base + 16, words)
            taken = x + 4 * len(words)
    yield markup.text("title end", round(xs.end), height - 8, text.title)


def _line(style: Style, line: Line, xs: Scale, ys: Scale, *, marked: bool) -> str:
    runs = [list(run) for known, run in groupby(line.points, lambda one: one.is_known) if known]
    drawn = [style.line("".join(_through(run, xs, ys) for run in runs))]
    for run in runs:
        is_isolated = len(run) == 1 < len(line.points)  # no line would show it
        for point in run if marked or is_isolated else ():
            x, y, low, high = xs.at(point.x), ys.at(point.y), ys.at(point.low), ys.at(point.high)
            spread = markup.path("spread", f"M{x:.1f} {low:.1f}V{high:.1f}")
            drawn.append(markup.group("", spread, style.mark(x, y), hint=point.hint))
    return style.group(*drawn)


def _area(style: Style, line: Line, xs: Scale, ys: Scale) -> str:
    below = f"V{HEIGHT - BOTTOM}H{xs.at(line.points[0].x):.1f}z"
    return style.group(markup.path("fill area", _through(line.points, xs, ys) + below))


def _through(points: Iterable[Point], xs: Scale, ys: Scale) -> str:
    return "M" + "L".join(f"{xs.at(point.x):.1f} {ys.at(point.y):.1f}" for point in points)


def _linear(least: float, most: float, begin: float, end: float) -> Scale:
    if most <= least:
        most = least + (abs(least) or 1.0)
    step = round_step((most - least) / 5)
    return Scale(math.floor(least / step) * step, math.ceil(most / step) * step, False, begin, end)


def round_step(rough: float) -> float:
    """Round the distance between two ticks up to 1, 2 or 5 times a power of ten.

    >>> round_step(0.03)
    0.05
    """
    power = 10.0 ** math.floor(math.log10(rough))
    return power * next(factor for factor in (1, 2, 5, 10) if factor * power >= rough * 0.999)


def _round_down(value: float) -> float:
    power = 10.0 ** math.floor(math.log10(value))
    return power * max(factor for factor in (1, 2, 5) if factor * power <= value * 1.000001)


def _round_up(value: float) -> float:
    power = 10.0 ** math.floor(math.log10(value))
    return power * min(factor for factor in (1, 2, 5, 10) if factor * power >= value * 0.999999)
