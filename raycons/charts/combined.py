"""Several charts in one file."""

import re
from collections.abc import Sequence
from pathlib import Path

from raycons.charts import markup
from raycons.charts.chart import Chart
from raycons.charts.saving import check_file_name, save_as
from raycons.charts.svg import themed

_SIZE = re.compile(r'width="(\d+)" height="(\d+)"')
GAP = 24  # pixels
PAGE_STYLE = ":root { color-scheme: light dark } svg { display: block; margin: 1.5em }"


def save(charts: Sequence[Chart], file: Path) -> None:
    """Write the charts below each other to a .svg, .png, .pdf, .html or .txt file.

    Raises BadArgument for another ending, and OSError if the file cannot be written.
    """
    save_as(charts, file, svg, {".html": html, ".txt": text})


def check_extension(file: Path) -> None:
    """Raise BadArgument if `save` cannot write such a file."""
    check_file_name(file, ".html", ".txt")


def text(charts: Sequence[Chart]) -> str:
    """The charts as text, each below its title."""
    return "\n".join(f"{chart.title}\n{chart.text()}" for chart in charts)


def svg(charts: Sequence[Chart]) -> str:
    """The charts in one picture."""
    drawn, width, height = [], 0, 0
    for picture in (chart.svg() for chart in charts):
        size = _SIZE.search(picture)
        assert size is not None
        drawn.append(picture.replace("<svg ", f'<svg y="{height}" ', 1))
        width = max(width, int(size[1]))
        height += int(size[2]) + GAP
    return markup.picture("", (0, 0, width, height), "", *drawn)


def html(charts: Sequence[Chart]) -> str:
    """The charts as a page."""
    body = "".join(themed(chart.svg()) for chart in charts)
    return markup.page(charts[0].title if charts else "", body, PAGE_STYLE)
