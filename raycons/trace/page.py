"""Converts a trace to HTML without external resources, for notebooks and files.

The page begins with images and their descriptions, which every notebook shows, even if it is not
trusted. If scripts may run, the animation is added.
"""

from __future__ import annotations

from html import escape
from typing import TYPE_CHECKING

import msgspec

from raycons.charts import markup
from raycons.charts.events import Kind
from raycons.charts.saving import data_uri
from raycons.trace import timeline
from raycons.trace.animation import animation_data
from raycons.trace.assets import COLOR_SCHEMES, SCRIPT, STYLE
from raycons.trace.text import chart_alt_text, summary

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

PHONE_WIDTH = 640  # pixels, at most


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


def responsive_image(narrow: str, wide: str, description: str) -> str:
    """A picture as a part of a page, with one SVG for phones and one for other screens."""
    return (
        f'<div class="raycons-picture"><style>{COLOR_SCHEMES}</style><picture>'
        f'<source media="(max-width: {PHONE_WIDTH}px)" srcset="{data_uri(narrow)}">'
        f'<img style="max-width: 100%" src="{data_uri(wide)}" alt="{escape(description)}">'
        "</picture></div>"
    )


def player_attributes(scene: object) -> str:
    """The attributes of a player's root element, which pass the scene to its script."""
    text = msgspec.json.encode(scene, enc_hook=_plain).decode()
    data = escape(text, quote=False).replace("'", "&#39;")
    # The first one prevents JupyterLab from handling the arrow keys.
    return f"data-lm-suppress-shortcuts='true' data-scene='{data}'"


def _plain(value: object) -> object:
    """NumPy's numbers and strings as those of Python."""
    return value.item() if hasattr(value, "item") else str(value)


def document(trace: Trace) -> str:
    """The trace as a complete page."""
    return markup.page("Trace", html(trace))
