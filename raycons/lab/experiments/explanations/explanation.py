"""The public class for an operation's critical path, and its picture."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from textwrap import wrap
from typing import TYPE_CHECKING

from raycons.charts import markup
from raycons.charts.saving import check_file_name, save_picture
from raycons.lab.bench.harness.job_files import keep_for_download, make_parent_folder
from raycons.lab.experiments.explanations.paths import Part
from raycons.lab.experiments.tables import frame
from raycons.trace.page import responsive_image

if TYPE_CHECKING:
    import pandas

MIN_SHOWN_MS = 0.05  # a shorter part would be shown as 0.0 ms
NARROW, WIDE = 340, 720  # pixels
MARGIN, LINE, BAR, GAP = 10, 16, 9, 9
TEXT_X = 160  # after the duration and the cause
CHARACTER_WIDTH = 6.4
RULES = """
text { font-size: 13px; fill: light-dark(#1c2330, #e8ebf0) }
.paper { fill: light-dark(#fff, #15191f) }
.track { fill: light-dark(#eef1f5, #252c36) }
.title { font-weight: bold; font-size: 14px }
.duration { text-anchor: end }
.network { fill: light-dark(#0b5cad, #7db8ff) }
.disk { fill: light-dark(#c2410c, #ff9d66) }
.queue { fill: light-dark(#14804a, #5fd39a) }
.timeout { fill: light-dark(#8e3bb5, #d3a2f2) }
.processing { fill: light-dark(#8a6a00, #e6c35c) }
.unknown { fill: light-dark(#57534e, #c3bdb6) }
"""
LIGHT_RULES = re.sub(r"light-dark\((#\w+), #\w+\)", r"\1", RULES)  # for any SVG reader


@dataclass(frozen=True, repr=False)
class Explanation:
    """What an operation's latency consists of. It prints as text, and displays as a waterfall.

    The text and the picture omit parts under 0.05 ms.

    Attributes:
        operation: its kind and its client's location, such as "write from tokyo".
        latency_ms: as in `Experiment.operations`.
        error: as in `Experiment.operations`; None if it succeeded.
        parts: the critical path in order, each with the fields that `to_pandas` has as columns.
    """

    operation: str
    latency_ms: float
    error: str | None
    parts: tuple[Part, ...]

    def to_pandas(self) -> pandas.DataFrame:
        """Return one row per part: `start_ms`, `duration_ms`, `cause` and `description`.

        The cause is "network", "disk", "queue", "timeout", "processing" or "unknown".
        """
        return frame(self.parts, dict(zip(Part._fields, (float, float, str, str), strict=True)))

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the waterfall to a .html, .svg, .png or .pdf file, or the text to a .txt file.

        Raises BadArgument for any other extension. PNG and PDF need `raycons[pictures]`.
        """
        file = Path(path)
        check_file_name(file, ".html", ".txt")
        make_parent_folder(file)
        if file.suffix.lower() == ".html":
            file.write_text(markup.page(self._title, self._repr_html_()), encoding="utf-8")
        elif file.suffix.lower() == ".txt":
            file.write_text(f"{self}\n", encoding="utf-8")
        else:
            save_picture(_waterfall(self._title, self._shown, WIDE), file)
        keep_for_download(file)

    @property
    def _title(self) -> str:
        outcome = f" ({self.error})" if self.error else ""
        return f"{self.operation}: {self.latency_ms:.1f} ms{outcome}"

    @property
    def _shown(self) -> list[Part]:
        return [it for it in self.parts if it.duration_ms >= MIN_SHOWN_MS] or [*self.parts]

    def _repr_html_(self) -> str:
        narrow, wide = (
            _waterfall(self._title, self._shown, width, is_themed=True) for width in (NARROW, WIDE)
        )
        return responsive_image(narrow, wide, str(self))

    def __repr__(self) -> str:
        lines = (
            f"{it.duration_ms:7.1f} ms  {it.cause:<10}  {it.description}" for it in self._shown
        )
        return "\n".join([self._title, *lines])


def _waterfall(title: str, parts: Sequence[Part], width: int, *, is_themed: bool = False) -> str:
    """Draw each part as a line of text above a bar, on a shared time axis.

    With `is_themed`, the picture is for browsers only, and turns dark on a dark page.
    """
    span = width - 2 * MARGIN
    total_ms = max((it.start_ms + it.duration_ms for it in parts), default=1.0)
    shapes, y = [], MARGIN
    for line in wrap(title, int(span / (1.2 * CHARACTER_WIDTH))):
        y += LINE
        shapes.append(markup.text("title", MARGIN, y, line))
    for part in parts:
        y += GAP
        shapes.append(markup.text("duration", 74, y + LINE, f"{part.duration_ms:.1f} ms"))
        shapes.append(markup.text(part.cause, 82, y + LINE, part.cause))
        for line in wrap(part.description, int((width - MARGIN - TEXT_X) / CHARACTER_WIDTH)):
            y += LINE
            shapes.append(markup.text("", TEXT_X, y, line))
        length = max(2.0, span * part.duration_ms / total_ms)
        x = MARGIN + min(span * part.start_ms / total_ms, span - length)
        shapes.append(markup.rect("track", MARGIN, y + 5, span, BAR, rx=2))
        shapes.append(markup.rect(part.cause, x, y + 5, length, BAR, rx=2))
        y += BAR
    rules = f":root {{ color-scheme: light dark }}{RULES}" if is_themed else LIGHT_RULES
    box = 0, 0, width, y + 2 * MARGIN
    return markup.picture("", box, markup.style_sheet(rules), *shapes, hint=title, role="img")
