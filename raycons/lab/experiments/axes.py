"""The vertical axes of an experiment's picture, on which one spike does not flatten the rest."""

import math
from collections.abc import Callable, Iterator, Sequence

from raycons.charts.plot import Scale, scale, ticks
from raycons.util.formatting import format_duration, format_short

WIDTH = 42  # pixels, left of the plots
TICK_SPACING = 13  # pixels
SPIKE = 3  # times the usual value
SPIKE_SHARE = 0.03  # of the busy time; anything longer is a level of its own


def rate_axis(rates: Sequence[float], height: int) -> Scale:
    """A linear axis, which cuts off a short burst such as the backlog after an outage.

    >>> rate_axis([100] * 99 + [200], 80).most, rate_axis([100] * 99 + [9000], 80).most
    (200.0, 150.0)
    """
    busy = sorted((round(rate, 6) for rate in rates if rate), reverse=True) or [1.0]
    level = busy[min(math.ceil(SPIKE_SHARE * len(busy)), len(busy) - 1)]
    return scale([0, 1.5 * level if busy[0] > SPIKE * level else busy[0]], 0, height)


def latency_axis(latencies_ms: Sequence[float], height: int) -> Scale:
    """An axis for all latencies, which is logarithmic if some are far above others.

    >>> latency_axis([20, 21, 40], 80)[:3], latency_axis([20, 21, 900], 80)[:3]
    ((0.0, 40.0, False), (10.0, 1000.0, True))
    """
    values = sorted(ms for ms in latencies_ms if ms > 0) or [1.0]
    low, high = values[len(values) // 100], values[-1]
    if high <= SPIKE * low:
        return scale([0, high], 0, height)
    least = 10.0 ** math.floor(math.log10(low / 1.5))  # so that the lowest bars have some height
    return Scale(least, scale([high / 1e3, high], 0, height).most, True, 0, height)


def latency_label(latency_ms: float) -> str:
    """A tick on an axis in milliseconds.

    >>> latency_label(500), latency_label(2000)
    ('500', '2 s')
    """
    return format_duration(latency_ms).removesuffix(" ms")


def draw(axis: Scale, base: int, label: Callable[[float], str] = format_short) -> Iterator[str]:
    """The grid lines and their labels, upward from `base`."""
    levels = ticks(axis)
    if axis.is_log and axis.at(2 * axis.least) < TICK_SPACING:
        levels = [level for level in levels if f"{level:e}".startswith("1")]
    taken = -math.inf
    for level in levels:
        if (height := axis.at(level)) >= taken + TICK_SPACING:
            taken, y = height, base - height
            yield (
                f'<line class="level" x1="-3" x2="100%" y1="{y:.1f}" y2="{y:.1f}"/>'
                f'<text class="soft" x="-6" y="{y + 4:.1f}" text-anchor="end">'
                f"{label(level)}</text>"
            )
