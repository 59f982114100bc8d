"""Draws roles, terms and faults over time as SVG, with a bar for each member and the commits below.

On a page, horizontal positions are percentages, so the picture fills the available width with an
unchanged text size. Its labels then exist in two versions, for narrow and wide screens. A saved
picture has a fixed width, and only the wide version.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from raycons.charts import markup
from raycons.charts.events import LOCAL_IO, Kind, describe_term, term_noun
from raycons.charts.plot import round_step
from raycons.charts.style import LIGHT
from raycons.trace import link_row
from raycons.trace.assets import PLAIN_STYLE, STYLE, THEMED_STYLE
from raycons.trace.spans import (
    DOWN,
    PAUSED,
    REMOVED,
    SYNC,
    Outage,
    RoleSpan,
    disk_spans,
    displayed_spans,
    outages,
)
from raycons.trace.text import describe_event, event_log, summary
from raycons.trace.time_scale import TimeScale, make_time_scale, percent

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

type Look = tuple[str, str]  # a CSS class, and a color unless the class has one

NAME = "raycons-timeline"
ROW, BAR, TOP = 42, 20, 8  # pixels: the heights of a member, its bar, and the top margin
CHARACTER_WIDTH = 6.6  # the approximate width of a letter
WIDTHS = {"narrow": 330.0, "wide": 700.0}  # the minimum widths of the two versions
TICK_SPACING = 58.0  # pixels between two times on the axis
SAVED_WIDTH, MARGIN = 800, 10  # pixels
LEGEND_LINE = 16
STRETCHED = "time is stretched here"
STYLED_ROLES = ("leader", "candidate", "pre-candidate", "follower", DOWN, REMOVED)
MIN_COMMIT_GAP = 0.002  # the minimum distance between two commits, as a share of the width


def rows_height(trace: Trace) -> int:
    """The height of the members, links and commits, in pixels."""
    return TOP + ROW * len(trace.members) + link_row.height(trace) + 22


def height(trace: Trace, kind: str = "narrow") -> int:
    """The total height with axis and legend, in pixels."""
    return rows_height(trace) + 48 + legend_height(trace, kind)


def alt_text(trace: Trace) -> str:
    """The alternative text for the picture."""
    noun = term_noun(*{event.term for event in trace.events})
    return f"Roles and {noun}s over time. {summary(trace)}. {'; '.join(event_log(trace)[:40])}"


def svg(trace: Trace) -> str:
    """The picture as plain SVG."""
    return plain_svg(_parts(trace, ["wide"]), height(trace, "wide"), alt_text(trace))


def responsive_svg(trace: Trace) -> str:
    """The picture for browsers only, which adapts to the width and the colors of its page."""
    parts = f"<style>{STYLE}</style>", *_parts(trace, WIDTHS)
    frame: dict[str, Any] = {"xmlns": markup.NAMESPACE, "width": "100%", "height": height(trace)}
    return markup.element("svg", NAME, *parts, **frame, role="img", aria_label=alt_text(trace))


def plain_svg(
    parts: Iterable[str],
    height: int,
    description: str,
    left: int = MARGIN,
    width: int = SAVED_WIDTH,
) -> str:
    """A picture of these parts, with a margin, and with pixels instead of percentages."""
    body = re.sub(r'"([\d.]+)%"', lambda m: f'"{float(m[1]) * width / 100:.2f}"', "".join(parts))
    box = -left, -MARGIN, left + width + MARGIN, height + 2 * MARGIN
    return markup.picture(NAME, box, PLAIN_STYLE, body, role="img", aria_label=description)


def themed(plain: str) -> str:
    """A picture from `plain_svg` for browsers only, which turns dark on a dark page."""
    return plain.replace(PLAIN_STYLE, THEMED_STYLE, 1)


def _parts(trace: Trace, kinds: Collection[str]) -> Iterator[str]:
    scale = make_time_scale(trace.events, trace.begin_s, trace.end_s)
    bottom = rows_height(trace)
    yield from _eventful_bands(scale, bottom)
    yield from member_rows(trace, scale, TOP, kinds)
    if any(event.kind is Kind.ROLE for event in trace.events):
        yield from _commits(trace, scale, bottom - 22)
    else:
        yield from _message_lines(trace, scale, _tops(trace, TOP))
    for kind in kinds:
        yield from time_axis(scale, bottom + 14, kind)
        yield from legend(trace, bottom + 40, kind)
        if any(one.slow for one in scale.stretches):
            y = bottom + 40 + legend_height(trace, kind)
            sample = markup.rect("slow", 1, y - 9, 10, 10)
            yield markup.group(kind, sample, markup.text("soft", 15, y, STRETCHED))


def member_rows(trace: Trace, scale: TimeScale, top: int, kinds: Collection[str]) -> Iterator[str]:
    """A row for each member, with its name, its roles and its outages, and one for faulty links."""
    tops, styles = _tops(trace, top), _role_styles(trace)
    for name, y in tops.items():
        notes = trace.roles.get(name), trace.labels.get(name)
        yield heading(name, ", ".join(filter(None, notes)), y + 12)
    for span in displayed_spans(trace):
        yield _bar(span, styles[span.role], tops[span.member] + 17, scale, kinds)
    for outage in outages(trace.events, trace.end_s):
        style = "cut paused" if outage.text == PAUSED else "cut"
        yield _box(outage, style, tops[outage.member] + 17, BAR, scale)
    for one in disk_spans(trace.events, trace.end_s):
        edge = tops[one.member] + 17 + BAR
        if one.text != SYNC:
            yield _box(one, "slow-disk", edge + 1, 4, scale)
        elif scale.position(one.end_s) - scale.position(one.begin_s) >= MIN_COMMIT_GAP:
            yield _box(one, "sync", edge - 2, 2, scale)
    for kind in kinds:
        yield link_row.draw(trace, scale, top + ROW * len(tops), kind, WIDTHS[kind])


def heading(name: str, note: str, y: int) -> str:
    """The name of a row, followed by a note."""
    if not note:
        return markup.text("name", 1, y, name)
    first = markup.element("tspan", "name", markup.escape(name))
    second = markup.element("tspan", "soft", markup.escape(note), dx=8)
    return markup.element("text", "", first, second, x=1, y=y)


def _tops(trace: Trace, top: int) -> dict[str, int]:
    return {name: top + ROW * place for place, name in enumerate(trace.members)}


def _role_styles(trace: Trace) -> dict[str, Look]:
    """The look of each role that occurs, in the order of the legend."""
    seen = {span.role for span in displayed_spans(trace)}
    styles = {role: (role, "") for role in STYLED_ROLES if role in seen}
    for number, role in enumerate(sorted(seen - styles.keys()), 2):  # not blue or orange first
        styles[role] = "other", LIGHT[number % len(LIGHT)]
    return styles


def _eventful_bands(scale: TimeScale, bottom: int) -> Iterator[str]:
    for one in scale.stretches:
        if one.slow:
            x, width = percent(one.begin), percent(one.end - one.begin)
            yield markup.rect("slow", x, 0, width, bottom, hint=STRETCHED)


def _bar(span: RoleSpan, look: Look, y: int, scale: TimeScale, kinds: Collection[str]) -> str:
    begin, end = scale.position(span.begin_s), scale.position(span.end_s)
    hint = f"{span.member}: {span.words}, from {span.begin_s:.4f} to {span.end_s:.4f} s"
    hint += f" ({span.reason})" if span.reason else ""
    bar = markup.rect("", percent(begin), y, percent(end - begin), BAR)
    labels = _fitting_label(span, begin, end, y + 14, kinds)
    return markup.group(look[0], bar, *labels, fill=look[1], hint=hint)


def _fitting_label(
    span: RoleSpan, begin: float, end: float, y: int, kinds: Collection[str]
) -> Iterator[str]:
    for kind in kinds:
        room = (end - begin) * WIDTHS[kind] - 8
        choices = (span.words, describe_term(span.term) if span.term else "", span.term)
        if text := next((each for each in choices if len(each) * CHARACTER_WIDTH <= room), ""):
            yield markup.text(kind, percent(begin), y, text, dx=4)


def _box(span: Outage, style: str, y: int, height: int, scale: TimeScale) -> str:
    begin, end = scale.position(span.begin_s), scale.position(span.end_s)
    hint = f"{span.member}: {span.text}, {span.begin_s:.4f} to {span.end_s:.4f} s"
    return markup.rect(style, percent(begin), y, percent(end - begin), height, hint=hint)


def _commits(trace: Trace, scale: TimeScale, y: int) -> Iterator[str]:
    """A line for each advance of the commit index."""
    if any(event.kind is Kind.COMMITTED for event in trace.events):
        yield markup.text("soft", 1, y + 10, "committed")
    highest, taken = 0, -1.0
    for event in trace.events:
        if event.kind is Kind.COMMITTED and event.index > highest:
            highest = event.index
            place = scale.position(event.at_s)
            if place - taken >= MIN_COMMIT_GAP and event.at_s > trace.begin_s:
                yield markup.line("commit", percent(place), y + 14, percent(place), y + 21)
                taken = place


def _message_lines(trace: Trace, scale: TimeScale, tops: dict[str, int]) -> Iterator[str]:
    """A line for each sent or received message, for traces without roles."""
    for event in (each for each in trace.events if each.kind not in LOCAL_IO):
        x, y = percent(scale.position(event.at_s)), tops[event.actor] + 17
        yield markup.line("letter", x, y, x, y + BAR, describe_event(event))


def time_axis(scale: TimeScale, y: int, kind: str) -> Iterator[str]:
    """The axis, with as many round times as fit."""
    width = WIDTHS[kind]
    taken = -TICK_SPACING
    for one in scale.stretches:
        second = (one.end - one.begin) * width / (one.end_s - one.begin_s)  # its width in pixels
        step = round_step(TICK_SPACING / second)
        digits = max(0, -math.floor(math.log10(step)))
        for number in range(math.ceil(one.begin_s / step), math.floor(one.end_s / step) + 1):
            at_s = number * step
            x = scale.position(at_s) * width
            if x - taken >= TICK_SPACING and x <= width - TICK_SPACING / 2:
                taken = x
                place = percent(x / width)
                label = markup.text("soft", place, y, f"{at_s:.{digits}f} s")
                yield markup.group(kind, markup.line("tick", place, y - 14, place, y - 10), label)


def legend(trace: Trace, y: int, kind: str, more: Mapping[str, str] = {}) -> Iterator[str]:
    """The colors of the roles that occur, the meaning of a dashed frame, and `more` classes."""
    for name, (style, color), x, line in _legend_entries(trace, kind, more):
        base = y + LEGEND_LINE * line
        square = markup.rect("", round(x), base - 9, 10, 10, rx=5 * (name in more))
        label = markup.text("soft", round(x + 14), base, name)
        yield markup.group(kind, markup.group(style, square, fill=color), label)


def legend_height(trace: Trace, kind: str, more: Mapping[str, str] = {}) -> int:
    """The height of the legend, in pixels."""
    lines = (line + 1 for *_, line in _legend_entries(trace, kind, more))
    return LEGEND_LINE * max(lines, default=0)


def _legend_entries(
    trace: Trace, kind: str, more: Mapping[str, str]
) -> Iterator[tuple[str, Look, float, int]]:
    styles = _role_styles(trace)
    reasons = {
        "reaches no majority" if event.text.startswith("cut off from") else event.words
        for event in trace.events
        if event.kind is Kind.CUT
    }
    if reasons:
        styles[", or ".join(sorted(reasons))] = "cut", ""
    kinds = {event.kind for event in trace.events}
    disks = {Kind.DISK: "slow disk", Kind.SYNC: "sync"}
    classes = {name: name.replace(" ", "-") for each, name in disks.items() if each in kinds}
    styles |= {name: (style, "") for name, style in {**classes, **more}.items()}
    x, line = 1.0, 0
    for name, style in styles.items():
        width = 30 + len(name) * CHARACTER_WIDTH * 0.92
        if x + width > WIDTHS[kind]:
            x, line = 1.0, line + 1
        yield name, style, x, line
        x += width
