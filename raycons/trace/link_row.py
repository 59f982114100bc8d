"""Draws the network in a timeline: a small graph for each time in which links were faulty."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import TYPE_CHECKING

from raycons.charts import markup
from raycons.trace.links import LinkFaults, describe_faults, link_spans, link_style
from raycons.trace.spans import REMOVED, spans
from raycons.trace.time_scale import TimeScale, percent

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

HEAD, SIZE, RADIUS, NODE = 17, 104, 39, 10  # pixels
NOTES = {"cut-link": "dotted: cut", "lossy-link": "dashed: lossy", "slow-link": "thick: delayed"}


def height(trace: Trace) -> int:
    """The height of the row in pixels; 0 if no link was faulty."""
    return HEAD + SIZE + 5 if link_spans(trace.events, trace.end_s) else 0


def draw(trace: Trace, scale: TimeScale, top: int, kind: str, width: float) -> str:
    """The row, in the version for one width. Where graphs would overlap, the longer time wins."""
    found = link_spans(trace.events, trace.end_s)
    if not found:
        return ""
    styles = {link_style(fault) for span in found for fault in span.faults.values()}
    note = "; ".join(words for style, words in NOTES.items() if style in styles)
    if kind == "wide" and any((b, a) not in span.faults for span in found for a, b in span.faults):
        note += "; if one-way, at the receiver's end"
    drawn = [markup.text("name", 1, top + 12, "links"), markup.text("soft", 42, top + 12, note)]
    room = SIZE / width
    graphs: dict[float, str] = {}
    for span in sorted(found, key=lambda span: span.begin_s - span.end_s):
        begin, end = scale.position(span.begin_s), scale.position(span.end_s)
        x, length, hint = percent(begin), percent(end - begin), describe_faults(span.faults)
        drawn.append(markup.rect("faulty", x, top + HEAD, length, SIZE, hint=hint))
        middle = min(max((begin + end) / 2, room / 2), 1 - room / 2)
        if all(abs(middle - taken) >= room for taken in graphs):
            members = _present(trace, span.begin_s, span.end_s)
            graphs[middle] = "".join(_graph(members, span.faults))
    for middle, graph in graphs.items():
        placed = markup.element("svg", "", graph, x=percent(middle), width=SIZE, height=SIZE)
        drawn.append(markup.group("", placed, transform=f"translate({-SIZE / 2} {top + HEAD})"))
    return markup.group(kind, *drawn)


def _present(trace: Trace, begin_s: float, end_s: float) -> list[str]:
    """The members, except those that joined after this time or were removed before it."""
    roles = spans(trace.events, trace.members, trace.end_s)
    joined = {role.member: role.begin_s for role in reversed(roles) if role.reason == "started"}
    joined |= {role.member: begin_s for role in roles if role.begin_s <= begin_s}
    left = {role.member for role in roles if role.role == REMOVED and role.begin_s <= begin_s}
    return [name for name in trace.members if joined.get(name, end_s) <= end_s and name not in left]


def _graph(members: Sequence[str], faults: LinkFaults) -> Iterator[str]:
    angles = {name: 2 * math.pi * place / len(members) for place, name in enumerate(members)}
    places = {
        name: (SIZE / 2 + RADIUS * math.sin(angle), SIZE / 2 - RADIUS * math.cos(angle))
        for name, angle in angles.items()
    }
    for one, other in combinations(members, 2):
        a, b = places[one], places[other]
        forth, back = faults.get((one, other), ""), faults.get((other, one), "")
        middle = (a[0] + b[0]) / 2, (a[1] + b[1]) / 2
        lines = [(a, b, forth)] if forth == back else [(a, middle, back), (middle, b, forth)]
        for (x1, y1), (x2, y2), fault in lines:
            yield markup.path(link_style(fault), f"M{x1:.1f} {y1:.1f}L{x2:.1f} {y2:.1f}")
    for name, (x, y) in places.items():
        circle = markup.element("circle", "", cx=x, cy=y, r=NODE)
        yield markup.group("node", circle, markup.text("", x, y + 3.5, name))
