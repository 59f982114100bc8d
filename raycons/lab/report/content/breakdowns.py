"""The chart of where each protocol's median and p99 go."""

import html
from collections.abc import Iterator, Mapping

from raycons.charts.grouped_bars import bar_mark
from raycons.charts.plot import BOTTOM, WIDTH, Style, bar_name, scale, svg_element, ticks_below
from raycons.charts.units import axis_text
from raycons.lab.report.elements.formatting import common_and_distinct
from raycons.lab.report.elements.parts import LegendEntry, Picture, Section
from raycons.lab.report.loading import LoadedSuite

TITLE = "Where the median and the p99 go"
ROWS = {"p50_ms": "median", "p99_ms": "p99"}
COLORS = {"network": 0, "disk": 1, "queue": 2, "timeout": 3, "processing": 4, "unknown": 7}
NAME_HEIGHT, ROW_HEIGHT, LEFT = 24, 18, 62.0
WORDS = (
    "Each bar splits a latency into the causes on its critical path. A queue is a wait for other "
    "work, such as an earlier sync or room in the window. The bars come from one short run per "
    "protocol with recording on, so their totals can differ from the measured percentiles."
)

Breakdown = Mapping[str, Mapping[str, float]]


def breakdown_sections(reading: LoadedSuite) -> Iterator[Section]:
    """A section with the chart, if any result has a breakdown."""
    if results := [result for result in reading.results if result.breakdown]:
        common, names = common_and_distinct([result.case for result in results])
        groups = [(name, it.breakdown) for name, it in zip(names, results, strict=True)]
        used = {it for _, rows in groups for row in rows.values() for it, ms in row.items() if ms}
        legend = [LegendEntry(it, bar_mark(Style(COLORS[it]))) for it in COLORS if it in used]
        picture = Picture(TITLE, _stacked_rows(groups), legend, common)
        yield Section("breakdown", "What the latency consists of", [WORDS], [picture])


def _stacked_rows(groups: list[tuple[str, Breakdown]]) -> str:
    group_height = NAME_HEIGHT + ROW_HEIGHT * len(ROWS)
    height = group_height * len(groups) + BOTTOM + 4
    totals = [sum(row.values()) for _, rows in groups for row in rows.values()]
    xs = scale([0.0, *totals], LEFT, WIDTH - 66.0)
    text = axis_text("latency (ms)", [xs.most])
    drawn, told = [*ticks_below(xs, height, text, 0)], []
    for number, (name, rows) in enumerate(groups):
        drawn.append(bar_name(name, group_height * number + 18))
        for place, (figure, label) in enumerate(ROWS.items()):
            y, total_ms = group_height * number + NAME_HEIGHT + ROW_HEIGHT * place, 0.0
            parts = {f"{it} {text.value(ms)}": (it, ms) for it, ms in rows[figure].items() if ms}
            told.append(f"{name} {label}: {', '.join(parts)}")
            for hint, (cause, ms) in parts.items():
                x, total_ms = xs.at(total_ms), total_ms + ms
                drawn.append(
                    f'<g class="s{COLORS[cause]}"><title>{html.escape(hint)}</title><rect'
                    f' class="fill bar" x="{x:.1f}" y="{y}" width="{xs.at(total_ms) - x:.1f}"'
                    f' height="{ROW_HEIGHT - 4}"/></g>'
                )
            drawn.append(
                f'<text class="end" x="{LEFT - 6}" y="{y + 11}">{label}</text>'
                f'<text x="{xs.at(total_ms) + 5:.1f}" y="{y + 11}">{text.value(total_ms)}</text>'
            )
    return svg_element(f"{TITLE}. {'; '.join(told)}.", height, drawn)
