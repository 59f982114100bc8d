"""A single plot for a notebook or a file."""

import math
import os
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from raycons.charts.grouped_bars import bar_mark, grouped_bars
from raycons.charts.plot import Line, Point, legend_mark, plot
from raycons.charts.saving import save_picture
from raycons.errors import BadArgument
from raycons.lab.report.elements.parts import Picture, legend_of
from raycons.lab.report.elements.standalone import standalone_svg


class Figure:
    """A line or bar plot with a title and a legend. A notebook displays it as a picture.

    An axis whose title has the unit "ms" shows seconds if it reaches one.

    Args:
        title: the title above the plot.
        x_title: the title of the x axis, with its unit.
        y_title: the title of the y axis, with its unit.
        lines: up to eight lines: their names, each with a list of points (x, y), or with a
            pandas Series. If y is NaN or None, the line has a gap. If x is text, such as a region,
            the axis lists these names, and each point has a marker. A DataFrame has a line per
            column.
        marked: whether to draw a marker at each point.
        moments: positions on the x axis to mark with a vertical line.
        from_zero: whether the y axis begins at zero; if not, wide ranges use a logarithmic scale.
        bars: whether to draw bars instead of lines. Each x is then a group, with one bar per
            name in `lines`. Bars always begin at zero, and cannot be combined with `moments`.
    """

    def __init__(
        self,
        title: str,
        x_title: str,
        y_title: str,
        lines: Mapping[str, Sequence[tuple[float | str, float | None]]],
        *,
        marked: bool = False,
        moments: Sequence[float] = (),
        from_zero: bool = False,
        bars: bool = False,
    ) -> None:
        self.title = title
        x_title, y_title = _one_line(x_title), _one_line(y_title)
        pairs = {name: _pairs(lines[name]) for name in lines}
        xs = [x for points in pairs.values() for x, _ in points]
        has_names = bars or any(isinstance(x, str) for x in xs)
        names = [*dict.fromkeys(map(str, xs))] if has_names else []
        drawn = [Line(str(name), _points(points, names)) for name, points in pairs.items()]
        names = [*map(_one_line, names)]
        marked = marked or bool(names)
        self._legend = legend_of(drawn, bar_mark if bars else partial(legend_mark, marked=marked))
        if bars:
            if len(moments):
                raise BadArgument("moments need a numeric x axis, which bars do not have")
            self._plot = grouped_bars(title, x_title, y_title, drawn, names)
            return
        self._plot = plot(
            title,
            x_title,
            y_title,
            drawn,
            marked=marked,
            moments=moments,
            from_zero=from_zero,
            categories=names,
        )

    def svg(self) -> str:
        """Render the plot as a self-contained SVG."""
        return standalone_svg(Picture(self.title, self._plot, self._legend))

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the plot to a .svg, .png or .pdf file.

        Raises BadArgument for any other extension, and OSError if the file cannot be written.
        """
        save_picture(self.svg(), path)

    def _repr_svg_(self) -> str:
        return self.svg()


def _one_line(words: str) -> str:
    return " ".join(words.split())


def _pairs(line: Any) -> list[tuple[Any, float | None]]:
    return list(line.items() if hasattr(line, "items") else line)


def _points(pairs: Sequence[tuple[Any, float | None]], names: Sequence[str]) -> list[Point]:
    if not names:
        return [_point(x, y) for x, y in pairs]
    return sorted(_point(names.index(str(x)), y) for x, y in pairs)


def _point(x: float, y: float | None) -> Point:
    y = math.nan if y is None else y
    return Point(x, y, y, y)
