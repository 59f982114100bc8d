"""A plot with its title, note and legend as one plain SVG, which needs no page."""

import re
import textwrap

from raycons.charts import markup
from raycons.charts.plot import LEFT, WIDTH
from raycons.charts.style import LIGHT
from raycons.lab.report.elements.parts import Picture

SIZE = 1.4  # the magnification of the plot, whose sizes are for phones
LINE, GAP = 16, 6  # the height of a line of text, and the space between parts
LINE_LENGTHS = {"heading": 52, "note": 72, "name": 56}  # in characters
NAME = "raycons-figure"
RULES = (
    "text { font-size: 10.5px; fill: #5a6475 }",
    ".heading { font-weight: bold; font-size: 13px; fill: #1c2330 }",
    *(f".{kind} {{ fill: #1c2330 }}" for kind in ("title", "name", "value")),
    ".missing { fill: #b3261e; font-style: italic }",
    ".end { text-anchor: end }",
    ".middle { text-anchor: middle }",
    ".grid { stroke: #dfe3e8; fill: none }",
    ".moment { stroke: #b3261e; stroke-dasharray: 5 4; fill: none }",
    ".line { fill: none; stroke-width: 1.8; stroke-linejoin: round }",
    ".spread { fill: none; opacity: .75 }",
    *(f".s{n} .line, .{NAME} .s{n} .spread {{ stroke: {c} }}" for n, c in enumerate(LIGHT)),
    *(f".s{n} .pale {{ stroke: {c} }}" for n, c in enumerate(LIGHT)),
    *(f".s{n} .fill {{ fill: {c} }}" for n, c in enumerate(LIGHT)),
    *(f".s{n} .line {{ stroke-dasharray: 6 3 }}" for n in range(4, len(LIGHT))),
    ".bar { opacity: .85 }",
    "g .bar + .spread { stroke: #1c2330 }",
)
STYLE = markup.style_sheet("\n".join(RULES), NAME)


def standalone_svg(picture: Picture) -> str:
    """The picture as the content of a file."""
    parts: list[str] = []
    y = 4

    def write(kind: str, x: int, words: str) -> None:
        nonlocal y
        for line in textwrap.wrap(words, LINE_LENGTHS[kind]):
            y += LINE
            parts.append(markup.text(kind, x, y - 3, line))

    write("heading", 4, picture.title)
    write("note", 4, picture.note)
    height = int(re.findall(r'viewBox="0 0 \d+ (\d+)"', picture.svg)[0])
    frame = f'<svg y="{y + GAP}" width="{WIDTH}" height="{height}" '
    parts.append(picture.svg.replace("<svg ", frame, 1))
    y += GAP + height
    for name, mark in picture.legend:
        parts.append(mark.replace("<svg ", f'<svg x="{LEFT}" y="{y + 2}" width="30" height="14" '))
        write("name", LEFT + 38, name)
    y += GAP
    width, height = round(SIZE * WIDTH), round(SIZE * y)
    return markup.picture(NAME, (0, 0, WIDTH, y), STYLE, *parts, width=width, height=height)
