"""Draws an experiment as SVG: faults, roles, throughput and latency on one linear time axis."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from statistics import median, median_low
from typing import NamedTuple

from raycons.charts.events import Event, Kind
from raycons.charts.plot import Scale, scale, ticks
from raycons.charts.svg import text_with_halo
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments import log_grid
from raycons.lab.experiments.calls import Period
from raycons.lab.experiments.contract import MemberLog
from raycons.trace import link_row, timeline
from raycons.trace.spans import RUNNING
from raycons.trace.time_scale import TimeScale, make_time_scale, percent
from raycons.trace.timeline import CHARACTER_WIDTH, SAVED_WIDTH, heading
from raycons.trace.trace import Trace
from raycons.util.formatting import format_duration, format_short

LINE = 15  # pixels: the height of a line of text
PLOT = 84  # and of a plot
PLOT_ROW = 2 * LINE + 4 + PLOT
MAX_LABEL_LINES = 8
MAX_NAMED_CUTS = 2  # at one time; the row of links shows more of them better
MAX_BINS = 200
LONG_WAIT = 1.5  # times the usual latency
OPERATIONS_PER_BIN = 3  # of each client, for a median and a maximum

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


class Picture(NamedTuple):
    """A plain SVG, with its height in pixels and its text alternative."""

    svg: str
    height: int
    description: str


def draw(
    title: str,
    trace: Trace,
    marks: Sequence[Mark],
    operations: Sequence[OperationRow],
    logs: Mapping[ReplicaId, MemberLog],
    lost: Index,
    labels: Mapping[str, str] = {},
    *,
    idle: Sequence[Period] = (),
    dropped: int = 0,
) -> Picture:
    """The picture; `lost` is an entry to point out in the logs, or 0. `labels` name regions."""
    events = [*_initial_roles(trace, labels), *trace.events]
    trace = Trace(
        events, begin_s=trace.begin_s, end_s=trace.end_s, labels=labels, roles=trace.roles
    )
    scale = make_time_scale([], trace.begin_s, trace.end_s)
    placed = list(_place_labels(_merge_cuts(marks, trace.end_s), scale))
    top = 24 + LINE * max((line + 1 for _, _, line in placed), default=0)
    parts = [heading(title, "", 14), *timeline.member_rows(trace, scale, top, ["wide"])]
    y = top + timeline.ROW * len(trace.members) + link_row.height(trace)
    located: dict[str, list[OperationRow]] = {}
    for each in operations:
        located.setdefault(each.location or "", []).append(each)
    if operations:
        parts += _throughput(located.values(), dropped, trace.end_s, y)
        parts += _idle_bands(idle, scale, y)
        y += PLOT_ROW
    axis = latency_axis([each.latency_ms for each in operations if each.ok], PLOT)
    for location, local in sorted(located.items()):
        name = f"latency at {labels.get(location) or location}" if location else "latency"
        parts += _latency(name, local, axis, trace.end_s, y)
        parts += _idle_bands(idle, scale, y)
        y += PLOT_ROW
    parts += [_mark_line(place, 22 + LINE * line, y) for place, _, line in placed]
    parts += [_label(place, text, 33 + LINE * line) for place, text, line in placed]
    parts += timeline.time_axis(scale, y + 15, "wide")
    parts += timeline.legend(trace, y + 38, "wide")
    y += 34 + timeline.legend_height(trace, "wide")
    if any(log.terms for log in logs.values()):
        parts += log_grid.draw(logs, trace.roles, lost, y)
        y += log_grid.height(logs)
    steps = "".join(f" At {at_s:.3f} s: {text}." for at_s, text in marks[:40])
    description = f"Roles, throughput and latency of {title}.{steps}"
    svg = timeline.plain_svg(parts, y, description, AXIS_WIDTH if operations else timeline.MARGIN)
    return Picture(svg, y + 2 * timeline.MARGIN, description)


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


def _place_labels(marks: Sequence[Mark], scale: TimeScale) -> Iterator[tuple[float, str, int]]:
    """The position, text and line of each label. One that finds no room has no text."""
    ends = [-1.0] * MAX_LABEL_LINES
    for at_s, text in marks:
        place = scale.position(at_s)
        left = place if _fits_right(place, text) else place - _width(text)
        line = next((line for line, end in enumerate(ends) if end < left), None)
        if line is None:
            yield place, "", MAX_LABEL_LINES - 1
        else:
            ends[line] = left + _width(text)
            yield place, text, line


def _width(text: str) -> float:
    return (len(text) + 1) * CHARACTER_WIDTH / SAVED_WIDTH


def _fits_right(place: float, text: str) -> bool:
    return place + _width(text) <= 1


def _mark_line(place: float, top: int, bottom: int) -> str:
    x = percent(place)
    return f'<line class="fault" x1="{x}" x2="{x}" y1="{top}" y2="{bottom}"/>'


def _label(place: float, text: str, y: int) -> str:
    side = 'dx="4"' if _fits_right(place, text) else 'dx="-4" text-anchor="end"'
    return text_with_halo("step", f'x="{percent(place)}" {side} y="{y}"', text)


def _end_s(operation: OperationRow) -> float:
    return operation.start_s + operation.latency_ms / 1e3


def _usual_s(operations: Sequence[OperationRow]) -> float:
    """The usual latency or, at a low rate, the usual time between operations."""
    done = [each for each in operations if each.ok]
    starts_s = sorted(each.start_s for each in done)
    spacing_s = median_low([later - earlier for earlier, later in pairwise(starts_s)] or [0.0])
    latencies_ms = sorted(one.latency_ms for one in [e for e in done if e.kind == "write"] or done)
    # Not the median: in an open loop, most operations can have waited for the same outage.
    return max(1e-9, spacing_s, latencies_ms[len(latencies_ms) // 10] / 1e3 if done else 0.0)


def rates(operations: Sequence[OperationRow], end_s: float) -> list[float]:
    """The successful operations per second, in intervals of equal length.

    Each operation is spread over its duration and any idle time before it: counting it where it
    ends would show peaks that the clients cannot reach. A long wait stays empty until near its end,
    unless the client's previous operation was about as slow.
    """
    bin_s, usual_s = end_s / MAX_BINS, _usual_s(operations)
    totals = [0.0] * MAX_BINS
    previous_s = 0.0
    latest: dict[int, OperationRow] = {}  # by client
    for each in sorted((each for each in operations if each.ok), key=_end_s):
        done_s, before = _end_s(each), latest.get(each.client, each)
        latest[each.client] = each
        # Operations that overlap can have waited for the same outage.
        expected_s = before.latency_ms / 1e3 if _end_s(before) <= each.start_s + 1e-9 else 0.0
        length_s = done_s - min(each.start_s, previous_s or done_s - usual_s)
        if not 0 < length_s <= LONG_WAIT * max(usual_s, expected_s):
            length_s = usual_s
        begin, end = (done_s - length_s) / bin_s, done_s / bin_s
        for place in range(max(0, int(begin)), min(MAX_BINS, math.ceil(end))):
            totals[place] += (min(end, place + 1) - max(begin, place)) / length_s
        previous_s = done_s
    return totals


def _throughput(
    groups: Iterable[Sequence[OperationRow]], dropped: int, end_s: float, y: int
) -> Iterator[str]:
    values = [sum(each) for each in zip(*(rates(group, end_s) for group in groups), strict=True)]
    axis, peak = rate_axis(values, PLOT), max(values)
    notes = ["operations per second" if peak else "no operation succeeded"]
    notes += [f"a peak of {format_short(peak)} is cut off"] if peak > 1.01 * axis.most else []
    notes += [f"{dropped:,} dropped, because the backlog was full"] if dropped else []
    yield _frame("throughput", "; ".join(notes), y)
    yield _bars(values, axis, "rate", y)
    yield from _grid_lines(axis, y + PLOT_ROW) if peak else ()


def _latency(
    name: str, operations: Sequence[OperationRow], axis: Scale, end_s: float, y: int
) -> Iterator[str]:
    bin_count = min(MAX_BINS, math.ceil(end_s / (OPERATIONS_PER_BIN * _usual_s(operations))))
    bins: list[list[float]] = [[] for _ in range(bin_count)]
    failing = [0.0] * SAVED_WIDTH  # by pixel

    def place(at_s: float, count: int) -> int:
        return max(0, min(count - 1, int(count * at_s / end_s)))

    for each in operations:
        if each.ok:
            bins[place(_end_s(each), MAX_BINS) * bin_count // MAX_BINS].append(each.latency_ms)
        else:
            first, last = place(each.start_s, SAVED_WIDTH), place(_end_s(each), SAVED_WIDTH)
            failing[first : last + 1] = [1.0] * (last + 1 - first)
    # A bin can be wide, and must not reach into an outage.
    bins = [
        bins[number * bin_count // MAX_BINS] if rate else []
        for number, rate in enumerate(rates(operations, end_s))
    ]
    notes = ["ms, median and maximum" + ", log scale" * axis.is_log] if any(bins) else []
    notes += ["red: operations that failed or are still waiting"] if any(failing) else []
    yield _frame(name, "; ".join(notes), y)
    yield _bars(failing, Scale(0, 1, False, 0, PLOT), "failed", y)
    yield _bars([max(each, default=0.0) for each in bins], axis, "slowest", y)
    yield _bars([median(each or [0.0]) for each in bins], axis, "median", y)
    yield from _grid_lines(axis, y + PLOT_ROW, latency_label) if any(bins) else ()


def _idle_bands(idle: Iterable[Period], scale: TimeScale, y: int) -> Iterator[str]:
    top = y + PLOT_ROW - PLOT
    for start_s, end_s in idle:
        left, right = scale.position(start_s), scale.position(end_s)
        size = f'width="{percent(right - left)}" height="{PLOT}"'
        yield f'<rect class="idle" x="{percent(left)}" y="{top}" {size}/>'
        place = f'x="{percent((left + right) / 2)}" y="{top + PLOT // 2 + 4}" text-anchor="middle"'
        if fitting := [text for text in ("clients idle", "idle") if _width(text) < right - left]:
            yield f'<text class="soft" {place}>{fitting[0]}</text>'


def _frame(name: str, note: str, y: int) -> str:
    base = f'<line class="tick" x1="0" x2="100%" y1="{y + PLOT_ROW}" y2="{y + PLOT_ROW}"/>'
    return heading(name, note, y + 22) + base


def _bars(values: Sequence[float], axis: Scale, kind: str, y: int) -> str:
    """Adjacent bars as one shape, which has no seams. Any value above zero is visible."""
    if not any(values):
        return ""
    heights = [value and max(1.0, round(axis.at(value), 1)) for value in values]
    steps = "".join(
        f"H{SAVED_WIDTH * place / len(values):.1f}V{y + PLOT_ROW - height:.1f}"
        for place, (before, height) in enumerate(pairwise([0.0, *heights, 0.0]))
        if height != before
    )
    return f'<path class="{kind}" d="M0 {y + PLOT_ROW}{steps}z"/>'


def rate_axis(rates: Sequence[float], height: int) -> Scale:
    """A linear axis, which cuts off a short burst such as the backlog after an outage.

    >>> rate_axis([100] * 99 + [200], 80).most, rate_axis([100] * 99 + [9000], 80).most
    (200.0, 150.0)
    """
    busy = sorted((round(rate, 6) for rate in rates if rate), reverse=True) or [1.0]
    level = busy[min(math.ceil(SPIKE_SHARE * len(busy)), len(busy) - 1)]
    return scale([0, 1.5 * level if busy[0] > SPIKE * level else busy[0]], 0, height)


def latency_axis(latencies_ms: Sequence[float], height: int) -> Scale:
    """An axis for all latencies, which is logarithmic if some are far above others.

    >>> latency_axis([20, 21, 40], 80)[:3], latency_axis([20, 21, 900], 80)[:3]
    ((0.0, 40.0, False), (10.0, 1000.0, True))
    """
    values = sorted(ms for ms in latencies_ms if ms > 0) or [1.0]
    low, high = values[len(values) // 100], values[-1]
    if high <= SPIKE * low:
        return scale([0, high], 0, height)
    least = 10.0 ** math.floor(math.log10(low / 1.5))  # so that the lowest bars have some height
    return Scale(least, scale([high / 1e3, high], 0, height).most, True, 0, height)


def latency_label(latency_ms: float) -> str:
    """A tick on an axis in milliseconds.

    >>> latency_label(500), latency_label(2000)
    ('500', '2 s')
    """
    return format_duration(latency_ms).removesuffix(" ms")


def _grid_lines(
    axis: Scale, base: int, label: Callable[[float], str] = format_short
) -> Iterator[str]:
    """The grid lines and their labels, upward from `base`."""
    levels = ticks(axis)
    if axis.is_log and axis.at(2 * axis.least) < TICK_SPACING:
        levels = [level for level in levels if f"{level:e}".startswith("1")]
    taken = -math.inf
    for level in levels:
        if (height := axis.at(level)) >= taken + TICK_SPACING:
            taken, y = height, base - height
            yield (
                f'<line class="level" x1="-3" x2="100%" y1="{y:.1f}" y2="{y:.1f}"/>'
                f'<text class="soft" x="-6" y="{y + 4:.1f}" text-anchor="end">'
                f"{label(level)}</text>"
            )
