"""The public class for an operation's critical path."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from raycons.charts.saving import check_file_name, save_picture
from raycons.lab.bench.harness.job_files import keep_for_download, make_parent_folder
from raycons.lab.experiments.explanations import waterfall
from raycons.lab.experiments.explanations.paths import Part
from raycons.lab.experiments.tables import frame
from raycons.trace.page import responsive_image, standalone

if TYPE_CHECKING:
    import pandas

MIN_SHOWN_MS = 0.05  # a shorter part would be shown as 0.0 ms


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
            file.write_text(standalone(self._title, self._repr_html_()), encoding="utf-8")
        elif file.suffix.lower() == ".txt":
            file.write_text(f"{self}\n", encoding="utf-8")
        else:
            save_picture(waterfall.svg(self._title, self._shown, waterfall.WIDE), file)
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
            waterfall.svg(self._title, self._shown, width, is_themed=True)
            for width in (waterfall.NARROW, waterfall.WIDE)
        )
        return responsive_image(narrow, wide, str(self))

    def __repr__(self) -> str:
        lines = (
            f"{it.duration_ms:7.1f} ms  {it.cause:<10}  {it.description}" for it in self._shown
        )
        return "\n".join([self._title, *lines])
