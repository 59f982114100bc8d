"""The public class for charts."""

import os
from collections.abc import Mapping, Sequence

from raycons.charts.events import Event, with_fixed_roles
from raycons.charts.layout import lay_out
from raycons.charts.saving import save_as
from raycons.charts.svg import svg, themed
from raycons.charts.text import text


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
        return text(self._rows)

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
