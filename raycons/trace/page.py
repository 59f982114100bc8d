"""Converts a trace to HTML without external resources, for notebooks and files.

The page begins with images and their descriptions, which every notebook shows, even if it is not
trusted. If scripts may run, the animation is added.
"""

from __future__ import annotations

import base64
from html import escape
from typing import TYPE_CHECKING

import msgspec

from raycons.charts.events import Kind
from raycons.trace import timeline
from raycons.trace.animation import animation_data
from raycons.trace.assets import SCRIPT, STYLE
from raycons.trace.text import chart_alt_text, summary

if TYPE_CHECKING:
    from raycons.trace.trace import Trace


def html(trace: Trace) -> str:
    """The trace as a part of a page."""
    shown = animation_data(trace)
    chart = trace.chart()
    flying, sent = len(shown["messages"]), sum(event.kind is Kind.SENT for event in trace.events)
    thinned = f"; {flying:,} of {sent:,} messages are shown" if flying < sent else ""
    return (
        f'<div class="raycons-trace" {player_attributes(shown)}>'
        f"<style>{STYLE}</style><p>{escape(summary(trace))}{thinned}</p>"
        f'<img class="timeline" width="100%" height="{timeline.height(trace)}"'
        f' src="{data_uri(timeline.responsive_svg(trace))}"'
        f' alt="{escape(timeline.alt_text(trace))}">'
        f'<details open><summary>Messages</summary><div class="scroll"><img class="messages"'
        f' src="{data_uri(chart._repr_svg_())}"'
        f' alt="{escape(chart_alt_text(chart.events))}">'
        f"</div></details><script>{SCRIPT}</script></div>"
    )


def player_attributes(scene: object) -> str:
    """The attributes of a player's root element, which pass the scene to its script."""
    text = msgspec.json.encode(scene, enc_hook=str).decode()  # a name may be NumPy's string
    data = escape(text, quote=False).replace("'", "&#39;")
    # The first one prevents JupyterLab from handling the arrow keys.
    return f"data-lm-suppress-shortcuts='true' data-scene='{data}'"


def document(trace: Trace) -> str:
    """The trace as a complete page."""
    return standalone("Trace", html(trace))


def standalone(title: str, body: str) -> str:
    """A complete page around a part of one."""
    return (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{escape(title)}</title>'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        "<style>:root { color-scheme: light dark }</style></head>"
        f"<body>{body}</body></html>\n"
    )


def data_uri(svg: str) -> str:
    """A picture as the source of an image, in which it keeps its own style."""
    return f"data:image/svg+xml;base64,{base64.b64encode(svg.encode()).decode()}"
