"""Several charts in one file."""

import re
from collections.abc import Sequence
from pathlib import Path

from raycons.charts.chart import Chart
from raycons.charts.saving import BACKGROUND, check_file_name, save_as
from raycons.charts.svg import escape, themed

_SIZE = re.compile(r'width="(\d+)" height="(\d+)"')
GAP = 24  # pixels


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
    drawn, width, height = [BACKGROUND], 0, 0
    for picture in (chart.svg() for chart in charts):
        size = _SIZE.search(picture)
        assert size is not None
        drawn.append(picture.replace("<svg ", f'<svg y="{height}" ', 1))
        width = max(width, int(size[1]))
        height += int(size[2]) + GAP
    size_ = f'width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    return f'<svg xmlns="http://www.w3.org/2000/svg" {size_}>\n{"".join(drawn)}</svg>\n'


def html(charts: Sequence[Chart]) -> str:
    """The charts as a page."""
    title = escape(charts[0].title if charts else "")
    return (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{title}</title>'
        "<style>:root { color-scheme: light dark } svg { display: block; margin: 1.5em }</style>"
        f"</head><body>{''.join(themed(chart.svg()) for chart in charts)}</body></html>\n"
    )
