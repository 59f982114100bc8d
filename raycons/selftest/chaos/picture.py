"""Draws a run as SVG: the acknowledged writes per second, and below them the failover times.

Bands behind both show the faults, with their names above.
"""

from collections.abc import Iterator

from raycons.charts import markup
from raycons.charts.plot import Scale, ticks
from raycons.selftest.chaos.report import ChaosReport, FaultRound
from raycons.util.formatting import format_duration

LEFT, WIDTH, RIGHT = 60, 1000, 20  # pixels
HEAD, ROW, LETTER = 40, 14, 7  # the height of the title, that of a row, and the width of a letter
WRITES, GAP, FAILOVERS, FOOT = 240, 34, 110, 40
SHORTEST_MS, LONGEST_MS = 1.0, 100_000.0  # the axis of failover times
STYLE = """
text { font-size: 12px; fill: #222 }
.title { font-weight: bold; font-size: 15px }
.axis { fill: #777; font-size: 11px }
.grid { stroke: #ddd }
.fault { fill: #f3d9d4 }
.writes { fill: #5b87b8 }
.none { fill: #c0392b }
.failover { fill: #8e44ad }
"""


def svg(report: ChaosReport) -> str:
    """The picture, without external resources."""
    rows = _rows(report)
    top = HEAD + ROW * (max(rows, default=0) + 1)
    lower = top + WRITES + GAP
    bottom = lower + FAILOVERS
    title = (
        f"{report.rounds} rounds of faults, {report.transport}, seed {report.seed}: "
        f"{report.available:.1%} of the seconds with an acknowledged write"
    )
    parts = [markup.text("title", 12, 24, title)]
    for one, row in zip(report.incidents, rows, strict=True):
        parts.append(_band(report, one, HEAD + ROW * (row + 1) - 4, top, bottom))
    parts += (*_bars(report, top), *_failovers(report, lower), *_time_axis(report, bottom + 20))
    box = 0, 0, LEFT + WIDTH + RIGHT, bottom + FOOT
    return markup.picture("", box, markup.style_sheet(STYLE), *parts, role="img", aria_label=title)


def _rows(report: ChaosReport) -> list[int]:
    """For each incident, the first row in which its name overlaps no other."""
    ends: list[float] = []  # the end of the last name in each row
    rows = []
    for one in report.incidents:
        left = _name_x(report, one)
        row = next((row for row, end in enumerate(ends) if end < left), len(ends))
        ends[row:] = [left + LETTER * (len(_name(one)) + 1), *ends[row + 1 :]]
        rows.append(row)
    return rows


def _name(incident: FaultRound) -> str:
    return "+".join(incident.kinds)


def _name_x(report: ChaosReport, incident: FaultRound) -> float:
    """The start of its band, or further left if the name would not fit."""
    room = LEFT + WIDTH + RIGHT - LETTER * len(_name(incident))
    return min(_x(report, incident.began_s), room)


def _x(report: ChaosReport, at_s: float) -> float:
    return LEFT + WIDTH * min(1.0, at_s / max(report.seconds, 1e-9))


def _band(report: ChaosReport, incident: FaultRound, name_y: int, top: int, bottom: int) -> str:
    left, right = _x(report, incident.began_s), _x(report, incident.healed_s)
    name = _name(incident)
    hint = f"{name}, from {incident.began_s:.1f} to {incident.healed_s:.1f} s"
    if incident.failover_ms is not None:
        hint += f"; back after {incident.failover_ms:.0f} ms"
    band = markup.rect("fault", left, top, max(right - left, 1), bottom - top)
    label = markup.text("", _name_x(report, incident), name_y, name)
    return markup.group("", band, label, hint=hint)


def _bars(report: ChaosReport, top: int) -> Iterator[str]:
    highest = max(report.acknowledged_per_second, default=0)
    wide = max(WIDTH / max(report.seconds, 1.0) - 1, 0.5)
    for second, count in enumerate(report.acknowledged_per_second):
        tall = max(WRITES * count / (highest or 1), 2)
        kind = "writes" if count else "none"
        yield markup.rect(kind, _x(report, second), top + WRITES - tall, wide, tall)
    yield markup.text("axis", 8, top + 10, f"{highest:,}/s")
    yield markup.text("axis", 8, top + WRITES, "0")


def _failovers(report: ChaosReport, top: int) -> Iterator[str]:
    """A dot for each fault on a leader: the time until the next acknowledged write."""
    title = "failovers (from a fault on the leader to the next write)"
    yield markup.text("axis", LEFT, top - 6, title)
    ys = Scale(SHORTEST_MS, LONGEST_MS, True, top + FAILOVERS, top)
    for time_ms in ticks(ys):
        y = ys.at(time_ms)
        yield markup.line("grid", LEFT, y, LEFT + WIDTH, y)
        yield markup.text("axis", 8, y + 4, format_duration(time_ms))
    for one in report.incidents:
        if one.at_leader and one.failover_ms is not None:
            x, y = _x(report, one.began_s), ys.at(one.failover_ms)
            hint = f"{_name(one)}: {one.failover_ms:.0f} ms"
            yield markup.element("circle", "failover", hint=hint, cx=x, cy=y, r=4)


def _time_axis(report: ChaosReport, y: float) -> Iterator[str]:
    for at_s in ticks(Scale(0.0, report.seconds or 1.0, False, LEFT, LEFT + WIDTH)):
        yield markup.text("axis", _x(report, at_s), y, f"{at_s:g} s", text_anchor="middle")
