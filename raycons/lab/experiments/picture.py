"""Draws an experiment as SVG: faults, roles, throughput and latency on one linear time axis."""

import math
import textwrap
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from random import Random
from statistics import median_low
from typing import NamedTuple

from raycons.charts import markup
from raycons.charts.events import Event, Kind
from raycons.charts.plot import Scale, scale, ticks
from raycons.charts.svg import text_with_halo
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments import log_grid
from raycons.lab.experiments.calls import Period
from raycons.lab.experiments.contract import MemberLog
from raycons.trace import link_row, timeline
from raycons.trace.page import responsive_image
from raycons.trace.spans import RUNNING, fault_periods
from raycons.trace.time_scale import make_time_scale
from raycons.trace.timeline import CHARACTER_WIDTH, SAVED_WIDTH
from raycons.trace.trace import Trace
from raycons.util.formatting import format_duration, format_short
from raycons.util.grouping import group_by

LINE = 15  # pixels: the height of a line of text
RATE_PLOT, LATENCY_PLOT = 70, 110  # and of the plots
WIDTHS = {"narrow": 330, "wide": SAVED_WIDTH}
MAX_LABEL_LINES = 8
MAX_NAMED_CUTS = 2  # at one time; the row of links shows more of them better
MAX_BINS = 200
MAX_POINTS = 2000  # in one plot
LONG_WAIT = 1.5  # times the latency of the client's operations before and after it
ROUNDING_S = 1e-9
POINT_STYLES = {"write": "write", "read": "read", "failed": "failed", "still waiting": "waiting"}
FAULT_STYLES = {"crash, pause or cut": "outage", "slow disk or link": "slowdown"}

Mark = tuple[float, str]
AXIS_WIDTH = 42  # pixels, left of the plots
TICK_SPACING = 13  # pixels
SPIKE = 3  # times the usual value
SPIKE_SHARE = 0.03  # of the busy time; anything longer is a level of its own


class OperationRow(NamedTuple):
    """An operation; see `Experiment.operations`."""

    client: int
    kind: str
    start_s: float
    latency_ms: float
    ok: bool
    error: str | None
    location: str | None = None

    @property
    def end_s(self) -> float:
        """When it ended, or else the present."""
        return self.start_s + self.latency_ms / 1e3

    @property
    def outcome(self) -> str:
        """Its kind if it succeeded; one of `POINT_STYLES`."""
        if self.error in ("Pending", "Unanswered"):
            return "still waiting"
        return self.kind if self.ok else "failed"


class Picture(NamedTuple):
    """What the picture shows."""

    title: str
    trace: Trace
    marks: Sequence[Mark] = ()
    operations: Sequence[OperationRow] = ()
    logs: Mapping[ReplicaId, MemberLog] = {}
    lost: Index = 0  # an entry to point out in the logs
    labels: Mapping[str, str] = {}  # of each member, its region or ""
    idle: Sequence[Period] = ()
    outages: Sequence[Period] = ()
    dropped: int = 0

    @property
    def description(self) -> str:
        """The text alternative."""
        steps = "".join(f" At {at_s:.3f} s: {text}." for at_s, text in self.marks[:40])
        return f"Roles, throughput and latency of {self.title}.{steps}"

    @property
    def svg(self) -> str:
        return _Drawing(self, "wide").render()

    def html(self) -> str:
        """The picture as a part of a page, which suits its width and its colors."""
        narrow, wide = (timeline.themed(_Drawing(self, kind).render()) for kind in WIDTHS)
        return responsive_image(narrow, wide, self.description)


class _Drawing:
    """Draws one version of a picture from top to bottom."""

    def __init__(self, picture: Picture, kind: str) -> None:
        old = picture.trace
        events = [*_initial_roles(old, picture.labels), *old.events]
        self.trace = Trace(
            events, begin_s=old.begin_s, end_s=old.end_s, labels=picture.labels, roles=old.roles
        )
        self.picture, self.kind, self.width = picture, kind, WIDTHS[kind]
        self.scale = make_time_scale([], old.begin_s, old.end_s)
        self.faults = fault_periods(self.trace) if picture.operations else {}
        self.parts: list[str] = []
        self.y = 0

    def render(self) -> str:
        picture, trace, kind = self.picture, self.trace, self.kind
        self._text("name", picture.title)
        top, placed = self.y + 7, list(self._place_marks())
        self.y += 9 + LINE * max((line + 1 for *_, line in placed), default=0)
        self.parts += timeline.member_rows(trace, self.scale, self.y, [kind])
        self.y += timeline.ROW * len(trace.members) + link_row.height(trace)
        located = group_by(picture.operations, lambda each: each.location or "")
        if located:
            self._throughput()
        for location, local in sorted(located.items()):
            place = picture.labels.get(location) or location
            self._latency(f"latency at {place}" if place else "latency", local)
        for x, _, _, line in placed:
            self.parts.insert(0, markup.line("fault", x, top + LINE * line, x, self.y))
        for _, left, text, line in placed:
            self.parts.append(text_with_halo("step", left + 4, top + 11 + LINE * line, text))
        self._axis_and_legend()
        if any(log.terms for log in picture.logs.values()):
            self.parts += log_grid.draw(picture.logs, trace.roles, picture.lost, self.y, self.width)
            self.y += log_grid.height(picture.logs)
        left = AXIS_WIDTH if located else timeline.MARGIN
        return timeline.plain_svg(self.parts, self.y, picture.description, left, self.width)

    def _x(self, at_s: float) -> float:
        return self.width * self.scale.position(at_s)

    def _text(self, style: str, text: str) -> None:
        for line in textwrap.wrap(text, int(self.width / CHARACTER_WIDTH) - 3):
            self.y += LINE
            self.parts.append(markup.text(style, 1, self.y, line))

    def _place_marks(self) -> Iterator[tuple[float, float, str, int]]:
        """The position of each mark, and the left end, text and line of its label, if it fits."""
        ends = [-1.0] * MAX_LABEL_LINES
        for at_s, text in _merge_cuts(self.picture.marks, self.trace.end_s):
            x, width = self._x(at_s), (len(text) + 1) * CHARACTER_WIDTH
            left = x if x + width <= self.width else max(0.0, x - width)
            line = next((line for line, end in enumerate(ends) if end < left), None)
            if line is None:
                yield x, left, "", MAX_LABEL_LINES - 1
            else:
                ends[line] = left + width
                yield x, left, text, line

    def _throughput(self) -> None:
        picture = self.picture
        values = rates(picture.operations, self.trace.end_s, [*picture.outages, *picture.idle])
        axis, peak, dropped = rate_axis(values, RATE_PLOT), max(values), picture.dropped
        has_succeeded = any(each.ok for each in picture.operations)
        notes = ["operations per second" if has_succeeded else "no operation succeeded"]
        notes += [f"a peak of {format_short(peak)} is cut off"] if peak > 1.01 * axis.most else []
        notes += [f"{dropped:,} dropped, because the backlog was full"] if dropped else []
        self._frame("throughput", "; ".join(notes), RATE_PLOT)
        if peak:
            self.parts += [_bars(values, axis, self.width, self.y), *_grid_lines(axis, self.y)]

    def _latency(self, name: str, operations: Sequence[OperationRow]) -> None:
        shown = sample(operations)
        axis = latency_axis([each.latency_ms for each in shown], LATENCY_PLOT)
        note = "ms, by start time" + ", log scale" * axis.is_log
        if len(shown) < len(operations):
            note += f"; {len(shown):,} of {len(operations):,}, including the slowest"
        self._frame(name, note, LATENCY_PLOT)
        self.parts += _grid_lines(axis, self.y, latency_label)
        size = 5 if len(shown) < self.width / 2 else 3
        for outcome, style in POINT_STYLES.items():
            # A very short line with round caps is a dot, in a third of the bytes of a circle.
            if dots := "".join(
                f"M{self._x(each.start_s):.1f} {self.y - axis.at(each.latency_ms):.1f}h.01"
                for each in shown
                if each.outcome == outcome
            ):
                self.parts.append(markup.path(f"points {style}", dots, stroke_width=size))

    def _frame(self, name: str, note: str, height: int) -> None:
        """The heading and the background of a plot, whose base is then at `y`."""
        self.y += 7
        if (len(name) + len(note)) * CHARACTER_WIDTH < self.width:
            self.y += LINE
            self.parts.append(timeline.heading(name, note, self.y))
        else:
            self._text("name", name)
            self._text("soft", note)
        top = self.y + 12
        self.y = top + height

        def bands(style: str, periods: Iterable[Period]) -> str:  # one shape, evenly shaded
            boxes = (
                f"M{self._x(a):.1f} {top}H{self._x(b):.1f}v{height}H{self._x(a):.1f}z"
                for a, b in periods
            )
            return markup.path(style, "".join(boxes))

        self.parts += [bands(style, periods) for style, periods in self.faults.items()]
        for left, right in ((self._x(a), self._x(b)) for a, b in self.picture.idle):
            self.parts.append(markup.rect("idle", left, top, right - left, height))
            room = (right - left) / CHARACTER_WIDTH
            if fitting := [text for text in ("clients idle", "idle") if len(text) < room]:
                x, y = (left + right) / 2, top + height // 2 + 4
                self.parts.append(markup.text("soft", x, y, fitting[0], text_anchor="middle"))
        self.parts.append(markup.line("tick", 0, self.y, "100%", self.y))

    def _axis_and_legend(self) -> None:
        outcomes = {each.outcome for each in self.picture.operations}
        more = {name: style for name, style in POINT_STYLES.items() if name in outcomes}
        more |= {name: style for name, style in FAULT_STYLES.items() if style in self.faults}
        self.parts += timeline.time_axis(self.scale, self.y + 15, self.kind)
        self.parts += timeline.legend(self.trace, self.y + 38, self.kind, more)
        self.y += 34 + timeline.legend_height(self.trace, self.kind, more)


def _initial_roles(trace: Trace, members: Iterable[str]) -> list[Event]:
    """A node runs before it announces a role. A built-in member gives a reason for each role."""
    roles = (event for event in trace.events if event.kind is Kind.ROLE)
    known = {event.actor for event in roles if event.reason or event.at_s <= trace.begin_s}
    others = sorted({*trace.members, *members} - known)
    return [Event(trace.begin_s, name, Kind.ROLE, RUNNING) for name in others]


def _merge_cuts(marks: Sequence[Mark], end_s: float) -> list[Mark]:
    """The marks in order, with a single one for many cuts at about the same time."""
    groups: list[list[Mark]] = []
    for at_s, text in sorted(marks, key=lambda mark: mark[0]):
        since_s, first = groups[-1][0] if groups else (0.0, "")
        if not (text[:4] == first[:4] == "cut " and at_s - since_s < end_s / MAX_BINS):
            groups.append([])
        groups[-1].append((at_s, text))
    merged: list[Mark] = []
    for group in groups:
        merged += group if len(group) <= MAX_NAMED_CUTS else [(group[0][0], f"{len(group)} cuts")]
    return merged


def sample(operations: Sequence[OperationRow]) -> Sequence[OperationRow]:
    """Of too many, the slowest overall, the slowest of each time and outcome, and random others."""
    if len(operations) <= MAX_POINTS:
        return operations
    ranked = sorted(operations, key=lambda each: each.latency_ms)
    bin_s = max(each.end_s for each in operations) / MAX_BINS
    slowest = {(each.start_s // bin_s, each.outcome): n for n, each in enumerate(ranked)}
    kept = {*slowest.values(), *range(len(ranked))[-MAX_POINTS // 10 :]}
    kept.update(Random(0).sample(range(len(ranked)), MAX_POINTS - len(kept)))
    return [ranked[number] for number in sorted(kept)]


def _usual_s(done: Sequence[OperationRow]) -> float:
    """The usual latency or, at a low rate, the usual time between operations."""
    starts_s = sorted(each.start_s for each in done)
    spacing_s = median_low([later - earlier for earlier, later in pairwise(starts_s)] or [0.0])
    latencies_ms = sorted(one.latency_ms for one in [e for e in done if e.kind == "write"] or done)
    # Not the median: in an open loop, most operations can have waited for the same outage.
    return max(spacing_s, latencies_ms[len(latencies_ms) // 10] / 1e3 if done else 0.0)


def rates(
    operations: Sequence[OperationRow], end_s: float, gaps: Sequence[Period] = ()
) -> list[float]:
    """The successful operations per second, in intervals of equal length.

    Each operation is spread over the time after its end: counting it where it ends would show peaks
    that the clients cannot reach, and gaps between them. Nothing is spread into the `gaps`, which
    are the outages and the idle times.
    """
    done = sorted((each for each in operations if each.ok), key=lambda each: each.end_s)
    bin_s, usual_s = end_s / MAX_BINS, _usual_s(done)
    stops = sorted([*gaps, (end_s, math.inf)])
    totals = [0.0] * MAX_BINS
    following: dict[int, list[OperationRow]] = {}  # by client, its next two
    next_s = math.inf  # the next success of any client
    for each in reversed(done):
        done_s, later = each.end_s, following.get(each.client, [])
        following[each.client] = [each, *later[:1]]
        own_s = max(each.latency_ms / 1e3, usual_s, ROUNDING_S)
        if not later:
            until_s = done_s + own_s
        elif later[0].start_s < done_s - ROUNDING_S:  # an open loop, where waits can pile up
            until_s = max(done_s + usual_s, min(next_s, done_s + own_s))
        elif later[0].latency_ms > LONG_WAIT * max(
            [1e3 * own_s, *(it.latency_ms for it in later[1:])]
        ):
            until_s = later[0].start_s + own_s  # the rest of a single long wait stays empty
        else:
            until_s = later[0].end_s
        length_s, next_s = max(until_s - done_s, ROUNDING_S), done_s
        stop_s = stops[bisect_left(stops, done_s + ROUNDING_S, key=lambda gap: gap[1])][0]
        if stop_s > done_s - ROUNDING_S:  # otherwise it is a read, while writes wait
            until_s = min(until_s, stop_s)
        begin, end = done_s / bin_s, until_s / bin_s
        for place in range(int(begin), min(MAX_BINS, math.ceil(end))):
            totals[place] += (min(end, place + 1) - max(begin, place)) / length_s
    return [round(total, 3) for total in totals]


def _bars(values: Sequence[float], axis: Scale, width: int, base: int) -> str:
    """Adjacent bars as one shape, which has no seams. Any value above zero is visible."""
    heights = [value and max(1.0, round(axis.at(value), 1)) for value in values]
    steps = "".join(
        f"H{width * place / len(values):.1f}V{base - height:.1f}"
        for place, (before, height) in enumerate(pairwise([0.0, *heights, 0.0]))
        if height != before
    )
    return markup.path("rate", f"M0 {base}{steps}z")


def rate_axis(rates: Sequence[float], height: int) -> Scale:
    """A linear axis, which cuts off a short burst such as the backlog after an outage.

    >>> rate_axis([100] * 99 + [200], 80).most, rate_axis([100] * 99 + [9000], 80).most
    (200.0, 150.0)
    """
    busy = sorted((rate for rate in rates if rate), reverse=True) or [1.0]
    level = busy[min(math.ceil(SPIKE_SHARE * len(busy)), len(busy) - 1)]
    return scale([0, 1.5 * level if busy[0] > SPIKE * level else busy[0]], 0, height)


def latency_axis(latencies_ms: Sequence[float], height: int) -> Scale:
    """An axis for all latencies. If some are far above others, it is logarithmic, and just fits.

    >>> latency_axis([20, 21, 40], 80)[:3], latency_axis([238, 317, 900], 80)[:3]
    ((0.0, 40.0, False), (200.0, 1000.0, True))
    """
    values = [ms for ms in latencies_ms if ms > 0] or [1.0]
    low, high = min(values), max(values)
    if high <= SPIKE * low:
        return scale([0, high], 0, height)
    # `scale` rounds the ends like this only for a wider range.
    return scale([low, low * 1e6], 0, height)._replace(most=scale([high / 1e6, high], 0, 1).most)


def latency_label(latency_ms: float) -> str:
    """A tick on an axis in milliseconds.

    >>> latency_label(500), latency_label(2000)
    ('500', '2 s')
    """
    return format_duration(latency_ms).removesuffix(" ms")


def _grid_lines(
    axis: Scale, base: int, label: Callable[[float], str] = format_short
) -> Iterator[str]:
    levels = ticks(axis)
    if axis.is_log and axis.at(2 * axis.least) < TICK_SPACING:
        levels = [level for level in levels if f"{level:e}".startswith("1")]
    taken = -math.inf
    for level in levels:
        if (height := axis.at(level)) >= taken + TICK_SPACING:
            taken, y = height, base - height
            yield markup.line("level", -3, y, "100%", y)
            yield markup.text("soft", -6, y + 4, label(level), text_anchor="end")
