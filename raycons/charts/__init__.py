"""Message-sequence charts, as text and as SVG."""

# events          what a chart shows
# chart           a chart, and its forms
# layout          the rows and arrows of a chart
# text, svg       draw it
# combined        several charts in one picture
# saving          any picture as an SVG, PNG or PDF file
# plot, style     plots of numbers, for the dashboard and the reports of benches
# units           the title and the numbers of a plot's axis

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
