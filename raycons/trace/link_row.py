"""Draws the network in a timeline: a small graph for each time in which links were faulty."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import TYPE_CHECKING

from raycons.charts.svg import escape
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


def draw(trace: Trace, scale: TimeScale, top: int, kind: str, width: float) -> Iterator[str]:
    """The row, in the version for one width. Where graphs would overlap, the longer time wins."""
    found = link_spans(trace.events, trace.end_s)
    if not found:
        return
    styles = {link_style(fault) for span in found for fault in span.faults.values()}
    note = "; ".join(words for style, words in NOTES.items() if style in styles)
    if kind == "wide" and any((b, a) not in span.faults for span in found for a, b in span.faults):
        note += "; if one-way, at the receiver's end"
    yield (
        f'<g class="{kind}"><text class="name" x="1" y="{top + 12}">links</text>'
        f'<text class="soft" x="42" y="{top + 12}">{note}</text>'
    )
    room = SIZE / width
    graphs: dict[float, str] = {}
    for span in sorted(found, key=lambda span: span.begin_s - span.end_s):
        begin, end = scale.position(span.begin_s), scale.position(span.end_s)
        yield (
            f'<rect class="faulty" x="{percent(begin)}" y="{top + HEAD}" height="{SIZE}"'
            f' width="{percent(end - begin)}"><title>{escape(describe_faults(span.faults))}</title>'
            "</rect>"
        )
        middle = min(max((begin + end) / 2, room / 2), 1 - room / 2)
        if all(abs(middle - taken) >= room for taken in graphs):
            members = _present(trace, span.begin_s, span.end_s)
            graphs[middle] = "".join(_graph(members, span.faults))
    for middle, graph in graphs.items():
        yield (
            f'<g transform="translate({-SIZE / 2} {top + HEAD})"><svg x="{percent(middle)}"'
            f' width="{SIZE}" height="{SIZE}">{graph}</svg></g>'
        )
    yield "</g>"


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
            yield f'<path class="{link_style(fault)}" d="M{x1:.1f} {y1:.1f}L{x2:.1f} {y2:.1f}"/>'
    for name, (x, y) in places.items():
        yield (
            f'<g class="node"><circle cx="{x:.1f}" cy="{y:.1f}" r="{NODE}"/>'
            f'<text x="{x:.1f}" y="{y + 3.5:.1f}">{escape(name)}</text></g>'
        )
