"""Draws a violation as SVG, or as an HTML page with the SVG.

Each operation has a row, so that no labels overlap, with a bar from its call to its return.
"""

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path

from raycons.charts import markup
from raycons.charts.saving import check_file_name, save_as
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
    body = (
        f"<h1>{_with_code(headline(violation))}</h1>{findings}<ol>{bars}</ol>"
        f"<small>{CAPTION}</small><h2>{ORDER_TITLE}</h2><table>{rows}</table>"
    )
    return markup.page(f"{violation.key}: not linearizable", body, COLOURS + PAGE_STYLE)


def _with_code(sentence: str) -> str:
    return re.sub("`(.*)`", r"<code>\1</code>", escape(sentence))


def svg(violation: Violation) -> str:
    """The picture, self-contained."""
    title, notes = headline(violation), [*(it.text for it in violation.findings), CAPTION]
    bars = list(_bars(violation))
    labels = [f"client {op.client}: {violation.told(op)} ({note})" for op, _, note, *_ in bars]
    inner = max(MIN_WIDTH, round(CHARACTER * max(map(len, (title, *notes, *labels)))))
    end = TOP + ROW * len(bars)
    body = [markup.text("title", MARGIN, 24, title)]
    for row, ((_, kind, _, left, right), label) in enumerate(zip(bars, labels, strict=True)):
        x, y = MARGIN + inner * left, TOP + ROW * row + BAR
        bar = markup.rect(kind, x, y + 6, max(inner * (right - left), 3), BAR, rx=3)
        body.append(markup.group("", markup.text("label", MARGIN, y, label), bar))
    for row, note in enumerate(notes, 1):
        body.append(markup.text("soft", MARGIN, end + ROW // 2 * row, note))
    box = 0, 0, inner + 2 * MARGIN, end + ROW // 2 * len(notes) + MARGIN
    return markup.picture("", box, markup.style_sheet(SVG_STYLE), *body)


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
