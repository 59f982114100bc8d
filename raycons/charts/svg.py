"""Draws a chart as SVG, without external resources."""

import math
import re
from collections.abc import Iterator

from raycons.charts import markup
from raycons.charts.events import Kind
from raycons.charts.layout import Arrow, Layout, Mark

LEFT, TOP, ROW, FOOT = 92, 74, 26, 26  # pixels: for the times, the names, a row, and the bottom
CHARACTER_WIDTH = 6.3  # the approximate width of a letter in a message
TITLE_CHARACTER_WIDTH = 8.0
MIN_LANE, MAX_LANE = 110.0, 230.0
ROLE_LANE = 126.0  # the minimum for a name with a role
LOST_AT = 0.72  # the end of a lost message, as a share of its way
NAME = "raycons-chart"
RULES = """
text { font-size: 12px; fill: #222 }
.title { font-weight: bold; font-size: 15px }
.name { font-weight: bold; font-size: 13px; text-anchor: middle }
.head { fill: #eef3f9; stroke: #5b87b8 }
.time { fill: #888; font-size: 10.5px; text-anchor: end }
.life { stroke: #b9c4d0 }
.down { stroke: #c0392b; stroke-dasharray: 2 5 }
.arrow { stroke: #3b6ea5; fill: none }
.point { fill: #3b6ea5 }
.lost { stroke: #c0392b; stroke-dasharray: 5 3; fill: none }
.words { font-size: 11.5px }
.gone { fill: #c0392b }
.cross { stroke: #c0392b; stroke-width: 2; fill: none }
.chosen { fill: #fff1c4; stroke: #b8860b; stroke-width: 1.5 }
.strong { font-weight: bold; text-anchor: middle }
.again { fill: #fff; stroke: #2e8b57; stroke-width: 2 }
.note { fill: #888 }
.paper { fill: #fff }
.halo { fill: #fff; stroke: #fff; stroke-width: 4px; stroke-linejoin: round }
"""
DARK = {  # the replacements of colours on a dark page
    "#222": "#e4e7ec", "#888": "#98a2b0", "#fff": "#171b21", "#eef3f9": "#263243",
    "#5b87b8": "#5b87b8", "#b9c4d0": "#4a5665", "#c0392b": "#ff8f80", "#3b6ea5": "#7db0e8",
    "#fff1c4": "#4a3d14", "#b8860b": "#e0b040", "#2e8b57": "#6fd39b",
}  # fmt: skip

STYLE = markup.style_sheet(RULES, NAME)
THEMED_STYLE = f".{NAME}:root {{ color-scheme: light dark }}\n" + re.sub(
    r"(\w+): (#\w+)", lambda m: f"{m[0]}; {m[1]}: light-dark({m[2]}, {DARK[m[2]]})", STYLE
)


def themed(picture: str) -> str:
    """The same chart for browsers only, which turns dark on a dark page."""
    return picture.replace(STYLE, THEMED_STYLE, 1)


def text_with_halo(kind: str, x: float, y: float, words: str, anchor: str = "") -> str:
    """A text that stays readable in front of lines."""
    layers = (markup.text(it, x, y, words, text_anchor=anchor) for it in (f"{kind} halo", kind))
    return "".join(layers)


def svg(rows: Layout, title: str = "") -> str:
    """The chart as SVG."""
    return _Drawing(rows, title).render()


class _Drawing:
    def __init__(self, rows: Layout, title: str) -> None:
        self.rows = rows
        self.title = title
        longest = max([0, *(len(arrow.text) for arrow in rows.arrows)])
        least = ROLE_LANE if rows.roles else MIN_LANE
        self.lane = min(MAX_LANE, max(least, longest * CHARACTER_WIDTH / 1.5))
        self.x = {name: LEFT + self.lane * (n + 0.5) for n, name in enumerate(rows.actors)}
        self.width = max(
            LEFT + self.lane * len(rows.actors) + 12, 24 + len(title) * TITLE_CHARACTER_WIDTH
        )
        for arrow in rows.arrows:
            x, anchor = self._label_position(arrow)
            if anchor == "start":
                self.width = max(self.width, x + _width(arrow) + 8)
        for mark in rows.marks:
            self.width = max(self.width, self.x[mark.actor] + len(mark.text) * CHARACTER_WIDTH + 24)
        self.bottom = TOP + ROW * len(rows.times_s)

    def render(self) -> str:
        """The whole picture, with the lifelines behind and the texts in front."""
        parts = [
            markup.text("title", 12, 24, self.title),
            *self._lifelines(),
            *self._times(),
            *map(self._line, self.rows.arrows),
            *map(self._mark, self.rows.marks),
            *map(self._label, self.rows.arrows),
        ]
        box = 0, 0, round(self.width), self.bottom + FOOT
        title = self.title or "message-sequence chart"
        return markup.picture(NAME, box, STYLE, *parts, hint=title, role="img")

    def _y(self, row: int) -> float:
        return TOP + ROW * (row + 0.75)

    def _lifelines(self) -> Iterator[str]:
        for name, x in self.x.items():
            head = f"{name} {self.rows.roles[name]}" if name in self.rows.roles else name
            half = max(22.0, len(head) * 4.2 + 10)
            yield markup.rect("head", x - half, 38, 2 * half, 24, rx=4)
            yield markup.text("name", x, 55, head)
            begin, kind = 62.0, "life"
            for mark in self.rows.marks:
                changes = {Kind.CRASHED: "down", Kind.RESTARTED: "life"}
                if mark.actor == name and mark.kind in changes:
                    yield markup.line(kind, x, begin, x, self._y(mark.row))
                    begin, kind = self._y(mark.row), changes[mark.kind]
            yield markup.line(kind, x, begin, x, self.bottom + 12)

    def _times(self) -> Iterator[str]:
        before = ""
        for row, seconds in enumerate(self.rows.times_s):
            shown = f"{seconds * 1000:,.2f} ms"
            if shown != before:
                yield markup.text("time", LEFT - 16, self._y(row) + 4, shown)
            before = shown

    def _arrow_ends(self, arrow: Arrow) -> tuple[float, float, float, float]:
        x1, x2 = self.x[arrow.source], self.x[arrow.target]
        y1, y2 = self._y(arrow.begins), self._y(arrow.ends)
        if arrow.lost:
            x2 = x1 + (x2 - x1) * LOST_AT
        return x1, y1, x2, y2

    def _line(self, arrow: Arrow) -> str:
        x1, y1, x2, y2 = self._arrow_ends(arrow)
        hint = f"{arrow.source} to {arrow.target}: {arrow.text}"
        if arrow.lost:
            shaft = markup.line("lost", x1, y1, x2, y2)
            return markup.group("", shaft, _cross(x2, y2, 5), hint=f"{hint}, lost")
        length = max(math.hypot(x2 - x1, y2 - y1), 1.0)
        dx, dy = (x2 - x1) / length, (y2 - y1) / length
        x, y = x2 - 9 * dx, y2 - 9 * dy  # the base of the arrowhead
        corners = (x2, y2), (x - 4 * dy, y + 4 * dx), (x + 4 * dy, y - 4 * dx)
        points = " ".join(f"{a:.1f},{b:.1f}" for a, b in corners)
        head = markup.element("polygon", "point", points=points)
        return markup.group("", markup.line("arrow", x1, y1, x, y), head, hint=hint)

    def _label(self, arrow: Arrow) -> str:
        """The text below the end of its arrow."""
        _, _, _, y = self._arrow_ends(arrow)
        x, anchor = self._label_position(arrow)
        kind = "words gone" if arrow.lost else "words"
        text = f"{arrow.text} (lost)" if arrow.lost else arrow.text
        return text_with_halo(kind, x, y + 11, text, anchor)

    def _label_position(self, arrow: Arrow) -> tuple[float, str]:
        """The position of a text: towards the arrow's source, but never over the times."""
        x1, _, x2, _ = self._arrow_ends(arrow)
        if x2 < x1:
            return x2 + 6, "start"
        if x2 - 6 - _width(arrow) < LEFT:
            return float(LEFT), "start"
        return x2 - 6, "end"

    def _mark(self, mark: Mark) -> str:
        x, y = self.x[mark.actor], self._y(mark.row)
        if mark.kind is Kind.CHOSEN:
            half = max(26.0, len(mark.text) * CHARACTER_WIDTH * 0.58 + 8)
            frame = markup.rect("chosen", x - half, y - 8.5, 2 * half, 18, rx=9)
            return frame + markup.text("strong", x, y + 4.5, mark.text)
        if mark.kind is Kind.CRASHED:
            return _cross(x, y, 7) + text_with_halo("words gone", x + 11, y + 4, mark.text)
        kind = "again" if mark.kind is Kind.RESTARTED else "note"
        dot = markup.element("circle", kind, cx=x, cy=y, r=5)
        return dot + text_with_halo("words", x + 11, y + 4, mark.text)


def _width(arrow: Arrow) -> float:
    return (len(arrow.text) + (7 if arrow.lost else 0)) * CHARACTER_WIDTH


def _cross(x: float, y: float, size: int) -> str:
    d = f"M{x - size:.1f} {y - size:.1f}l{2 * size} {2 * size}m0 {-2 * size}l{-2 * size} {2 * size}"
    return markup.path("cross", d)
