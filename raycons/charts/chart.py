"""The public class for charts, and their text for terminals.

  ms   p1     a1     a2
0.00   ├─────▶│      │      p1 to a1: prepare 1.1
0.03   ├──────┼───✗  │      p1 to a2: prepare 1.1, lost
"""

import os
from collections.abc import Mapping, Sequence

from raycons.charts.events import Event, Kind, with_fixed_roles
from raycons.charts.layout import Arrow, Layout, Mark, lay_out
from raycons.charts.saving import save_as
from raycons.charts.svg import svg, themed
from raycons.util.formatting import printable

MARGIN = 9  # characters for the times
MIN_LANE = 7
MARKS = {
    Kind.CHOSEN: "◆",
    Kind.CRASHED: "✗",
    Kind.RESTARTED: "○",
    Kind.CUT: "✗",
    Kind.HEALED: "○",
}


class Chart:
    """A message-sequence chart: text when printed, and a picture in a notebook.

    Args:
        events: the events, ordered so that every message is sent before it is received (see
            `ordered`).
        actors: the actors from left to right.
        title: the title of the picture.
        since_s: the time to show as 0. Defaults to the time of the first event.
        roles: what to show with the names of actors, such as "acceptor".

    Raises BadArgument if a message is received before it is sent.
    """

    def __init__(
        self,
        events: Sequence[Event],
        actors: Sequence[str] = (),
        title: str = "",
        since_s: float | None = None,
        *,
        roles: Mapping[str, str] | None = None,
    ) -> None:
        self.events = list(events)
        self.title = title
        roles = dict(roles or {})
        rows = lay_out(with_fixed_roles(self.events, roles), actors, since_s)
        self._rows = rows._replace(roles=roles)

    def text(self) -> str:
        """Render the chart as text, with one line per message."""
        return _text(self._rows)

    def svg(self) -> str:
        """Render the chart as a self-contained SVG."""
        return svg(self._rows, self.title)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the chart to a .svg, .png, .pdf or .txt file.

        Raises BadArgument for any other extension, and OSError if the file cannot be written.
        """
        save_as(self, path, Chart.svg, {".txt": Chart.text})

    def __str__(self) -> str:
        return self.text()

    def _repr_svg_(self) -> str:
        return themed(self.svg())


def _text(rows: Layout) -> str:
    """One line for each message, with its text on the right. Lines end in newlines."""
    lane = max([MIN_LANE, *(len(name) + 2 for name in (*rows.actors, *rows.roles.values()))])
    columns = {name: MARGIN + lane * place for place, name in enumerate(rows.actors)}
    head = [" "] * (MARGIN + lane * len(rows.actors))
    for name, column in columns.items():
        head[column : column + len(name)] = name
    head[MARGIN - 5 : MARGIN - 3] = "ms"
    lines = ["".join(head).rstrip()]
    if rows.roles:
        roles = "".join(printable(rows.roles.get(name, "")).ljust(lane) for name in rows.actors)
        lines.append(" " * MARGIN + roles.rstrip())
    down: set[str] = set()
    items: list[tuple[int, Arrow | Mark]] = [(each.ends, each) for each in rows.arrows]
    items += [(each.row, each) for each in rows.marks]
    for row, item in sorted(items, key=lambda pair: pair[0]):
        line = list(f"{rows.times_s[row] * 1000:>{MARGIN - 3}.2f}".ljust(len(head)))
        for name, column in columns.items():
            line[column] = "┊" if name in down else "│"
        if isinstance(item, Arrow):
            _arrow(line, columns[item.source], columns[item.target], lost=item.lost)
            told = f"{item.source} to {item.target}: {item.text}{', lost' if item.lost else ''}"
        else:
            line[columns[item.actor]] = MARKS.get(item.kind, "•")
            told = f"{item.actor}: {item.text}"
            if item.kind is Kind.CRASHED:
                down.add(item.actor)
            elif item.kind is Kind.RESTARTED:
                down.discard(item.actor)
        lines.append(f"{''.join(line)}{printable(told)}")
    return "".join(f"{line}\n" for line in lines)


def _arrow(line: list[str], source: int, target: int, *, lost: bool) -> None:
    step = 1 if target > source else -1
    end = target - 3 * step if lost else target - step
    for column in range(source + step, end, step):
        line[column] = "┼" if line[column] in "│┊" else "─"
    line[source] = "├" if step > 0 else "┤"
    if lost:
        line[end] = "✗"
    else:
        line[end] = "▶" if step > 0 else "◀"
