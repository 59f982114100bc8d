"""Draws a critical path as SVG: for each part, a line of text above a bar on a shared time axis."""

import re
from collections.abc import Sequence
from textwrap import wrap

from raycons.charts.saving import BACKGROUND, FONT
from raycons.charts.svg import escape
from raycons.lab.experiments.explanations.paths import Part

NARROW, WIDE = 340, 720  # pixels
MARGIN, LINE, BAR, GAP = 10, 16, 9, 9
TEXT_X = 160  # after the duration and the cause
CHARACTER_WIDTH = 6.4
RULES = """
text { font-size: 13px; fill: light-dark(#1c2330, #e8ebf0) }
.paper { fill: light-dark(#fff, #15191f) }
.track { fill: light-dark(#eef1f5, #252c36) }
.title { font-weight: bold; font-size: 14px }
.duration { text-anchor: end }
.network { fill: light-dark(#0b5cad, #7db8ff) }
.disk { fill: light-dark(#c2410c, #ff9d66) }
.queue { fill: light-dark(#14804a, #5fd39a) }
.timeout { fill: light-dark(#8e3bb5, #d3a2f2) }
.processing { fill: light-dark(#8a6a00, #e6c35c) }
.unknown { fill: light-dark(#57534e, #c3bdb6) }
"""
LIGHT_RULES = re.sub(r"light-dark\((#\w+), #\w+\)", r"\1", RULES)  # for any SVG reader


def svg(title: str, parts: Sequence[Part], width: int, *, is_themed: bool = False) -> str:
    """The picture; with `is_themed`, it is for browsers only, and turns dark on a dark page."""
    span = width - 2 * MARGIN
    total_ms = max((it.start_ms + it.duration_ms for it in parts), default=1.0)
    shapes, y = [], MARGIN
    for line in wrap(title, int(span / (1.2 * CHARACTER_WIDTH))):
        y += LINE
        shapes.append(f'<text class="title" x="{MARGIN}" y="{y}">{escape(line)}</text>')
    for part in parts:
        y += GAP
        shapes += [
            f'<text class="duration" x="74" y="{y + LINE}">{part.duration_ms:.1f} ms</text>',
            f'<text class="{part.cause}" x="82" y="{y + LINE}">{part.cause}</text>',
        ]
        for line in wrap(part.description, int((width - MARGIN - TEXT_X) / CHARACTER_WIDTH)):
            y += LINE
            shapes.append(f'<text x="{TEXT_X}" y="{y}">{escape(line)}</text>')
        length = max(2.0, span * part.duration_ms / total_ms)
        x = MARGIN + min(span * part.start_ms / total_ms, span - length)
        row = f'y="{y + 5}" height="{BAR}" rx="2"'
        shapes += [
            f'<rect class="track" x="{MARGIN}" width="{span}" {row}/>',
            f'<rect class="{part.cause}" x="{x:.1f}" width="{length:.1f}" {row}/>',
        ]
        y += BAR
    height = y + 2 * MARGIN
    rules = f":root {{ color-scheme: light dark }}{RULES}" if is_themed else LIGHT_RULES
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}"'
        f' viewBox="0 0 {width} {height}" role="img"><title>{escape(title)}</title>'
        f"<style>text {{ {FONT} }}\n{rules}</style>{BACKGROUND}{''.join(shapes)}</svg>\n"
    )
