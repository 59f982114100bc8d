"""The title and the numbers of an axis, which shows long times in seconds."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raycons.util.formatting import format_duration, format_short

MILLISECONDS = re.compile(r"(?<!/)(?<!per )\bms\b(?!\s*/)")  # in a title, unless it is a ratio
TRAILING_UNIT = re.compile(r"(, | in )ms$| \(ms\)$")


class AxisText(NamedTuple):
    """How to write the values of an axis."""

    title: str
    is_time: bool = False  # the values are milliseconds
    in_seconds: bool = False  # and the title says seconds
    has_own_units: bool = False  # or it has no unit, because each tick has one
    categories: Sequence[str] = ()  # the names of the positions 0, 1, ...

    def tick(self, value: float) -> str:
        """A value in the unit of the title."""
        if self.categories:
            return self.categories[round(value)]
        if self.has_own_units:
            return format_duration(value)
        return format_short(value / 1000 if self.in_seconds else value)

    def value(self, value: float) -> str:
        """A value that is read without the title."""
        return format_duration(value) if self.is_time else self.tick(value)


def axis_text(title: str, values: Iterable[float]) -> AxisText:
    """The text for these values. An axis in "ms" changes to seconds if one reaches a second.

    If it also has a value below 100 ms, as a logarithmic axis may, each tick has its own unit.

    >>> axis = axis_text("failover, ms", [300, 1800])
    >>> axis.title, axis.tick(500), axis.value(300), axis.value(1800)
    ('failover, s', '0.5', '300 ms', '1.8 s')
    >>> axis = axis_text("latency, ms", [1, 2000])
    >>> axis.title, axis.tick(1), axis.tick(1000)
    ('latency', '1 ms', '1 s')
    """
    is_time, sizes = bool(MILLISECONDS.search(title)), [*map(abs, values)]
    if not (is_time and any(round(size) >= 1000 for size in sizes)):
        return AxisText(title, is_time)
    if any(0 < size < 100 for size in sizes):
        return AxisText(TRAILING_UNIT.sub("", title), is_time, has_own_units=True)
    title = MILLISECONDS.sub("seconds" if title.startswith("ms") else "s", title)
    return AxisText(title, is_time, in_seconds=True)
