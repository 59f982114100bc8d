"""Plots and message sequence charts, as text and as SVG.

chart          `Chart`, the public class, and its text for a terminal
events         the events of a chart, and their order
layout         arranges the events in rows
svg            draws a chart as SVG
markup         the SVG elements and the HTML page of all pictures
combined       several charts in one file
plot           line and bar plots as SVG
grouped_bars   upright bars, side by side
units          the title and the numbers of a plot's axis
style          the colors of light and dark mode
saving         writes a picture as SVG, PNG or PDF
"""

from typing import TYPE_CHECKING

from raycons.charts.events import Event, Kind, ordered

__all__ = ["Chart", "Event", "Kind", "ordered"]

if TYPE_CHECKING:
    from raycons.charts.chart import Chart
else:

    def __getattr__(name: str) -> object:
        """Load `Chart` on first use, because members record events but draw nothing."""
        if name != "Chart":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from raycons.charts.chart import Chart

        return Chart

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
