"""Draws a violation as SVG, or as an HTML page with the SVG.

Each operation has a row, so that no labels overlap, with a bar from its call to its return.
"""

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path

from raycons.charts.saving import BACKGROUND, FONT, check_file_name, save_as
from raycons.charts.style import COLOURS
from raycons.verify.explanation import ORDER_TITLE, extent, headline, steps, times
from raycons.verify.history import Operation
from raycons.verify.violation import Violation

MARGIN, MIN_WIDTH, TOP, ROW, BAR = 12, 720, 44, 42, 12  # in pixels
CHARACTER = 8.5  # pixels; enough for the wide letters of a hash
CAPTION = "The bars show the order of calls and returns, and are not to scale."
SVG_STYLE = """
text { font-size: 13px; fill: #222 }
.title { font-weight: bold }
.soft { fill: #5a6475 }
.bar { fill: #cfe0f5; stroke: #5b87b8 }
.open { fill: #f3ead0; stroke: #b89a4a; stroke-dasharray: 5 3 }
.impossible { fill: #f8c9c4; stroke: #c0392b; stroke-width: 2 }
"""
PAGE_STYLE = """
body { max-width: 900px; margin: auto; padding: 4px 16px; background: var(--page);
  color: var(--ink); font: 16px/1.5 system-ui, sans-serif; overflow-wrap: anywhere }
code { padding: 1px 4px; border-radius: 4px; background: var(--rule) }
h1 { font-size: 1.3rem } h2 { font-size: 1.1rem; margin-top: 28px }
code, td { font: .9em ui-monospace, monospace } small { color: var(--soft) }
ol { padding: 0; list-style: none } table { width: 100%; border-collapse: collapse }
li, td { padding: 6px 0; border-top: 1px solid var(--rule); vertical-align: top }
td { width: 50%; padding-right: 12px }
li div { height: 12px; min-width: 3px; border-radius: 3px; background: var(--accent) }
.open div { background: linear-gradient(to right, var(--s4), transparent) }
.impossible, tr:last-child { --accent: var(--bad); color: var(--bad) }
"""


def draw(violation: Violation, path: Path) -> None:
    """Write the picture to `path`, whose name ends in .svg, .png, .pdf or .html.

    Raises:
        BadArgument: the name has another ending.
        OSError: the file cannot be written.
    """
    save_as(violation, path, svg, {".html": page})


def check_name(path: Path) -> None:
    """Raises BadArgument unless the name ends in .svg, .png, .pdf or .html."""
    check_file_name(path, ".html")


def page(violation: Violation) -> str:
    """A self-contained HTML page, for phones and desktops, light and dark."""
    findings = "".join(f"<p>{_with_code(it.text)}</p>" for it in violation.findings)
    bars = "".join(
        f'<li class="{kind}">client {op.client}: <code>{escape(violation.told(op))}</code>'
        f' <small>{note}</small><div style="margin: 2px {1 - right:.1%} 0 {left:.1%}"></div></li>'
        for op, kind, note, left, right in _bars(violation)
    )
    rows = "".join(
        f"<tr><td>{escape(a)}</td><td>{escape(b)}</td></tr>" for a, b in steps(violation)
    )
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{escape(violation.key)}: not linearizable</title>"
        f"<style>{COLOURS}{PAGE_STYLE}</style><body><h1>{_with_code(headline(violation))}</h1>"
        f"{findings}<ol>{bars}</ol><small>{CAPTION}</small>"
        f"<h2>{ORDER_TITLE}</h2><table>{rows}</table></body></html>\n"
    )


def _with_code(sentence: str) -> str:
    return re.sub("`(.*)`", r"<code>\1</code>", escape(sentence))


def svg(violation: Violation) -> str:
    """The picture, self-contained."""
    title, notes = headline(violation), [*(it.text for it in violation.findings), CAPTION]
    bars = list(_bars(violation))
    labels = [f"client {op.client}: {violation.told(op)} ({note})" for op, _, note, *_ in bars]
    inner = max(MIN_WIDTH, round(CHARACTER * max(map(len, (title, *notes, *labels)))))
    width, end = inner + 2 * MARGIN, TOP + ROW * len(bars)
    height = end + ROW // 2 * len(notes) + MARGIN
    body = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}"'
        f' viewBox="0 0 {width} {height}">',
        f"<style>text {{ {FONT} }}{SVG_STYLE}</style>{BACKGROUND}",
        _text("title", 24, title),
    ]
    for row, ((_, kind, _, left, right), label) in enumerate(zip(bars, labels, strict=True)):
        y = TOP + ROW * row + BAR
        body.append(
            f'<g>{_text("label", y, label)}<rect class="{kind}" x="{MARGIN + inner * left:.1f}"'
            f' y="{y + 6}" width="{max(inner * (right - left), 3):.1f}" height="{BAR}" rx="3"/></g>'
        )
    body += (_text("soft", end + ROW // 2 * row, note) for row, note in enumerate(notes, 1))
    return "\n".join([*body, "</svg>\n"])


def _text(kind: str, y: int, text: str) -> str:
    return f'<text class="{kind}" x="{MARGIN}" y="{y}">{escape(text)}</text>'


def _bars(violation: Violation) -> Iterator[tuple[Operation, str, str, float, float]]:
    """Each operation with its CSS class, a note on its times, and the ends of its bar."""
    for op in violation.operations:
        since, until = times(violation, op)
        kind, note = "bar", f"{since} to {until} ms"
        if op.unknown:
            kind, note = "open", f"from {since} ms"
        elif op is violation.impossible:
            kind, note = "impossible", f"{note}, impossible"
        yield op, kind, note, *extent(violation, op)
