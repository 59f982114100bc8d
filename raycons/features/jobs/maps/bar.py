"""The progress of a batch as a bar, in terminals and notebooks.

A terminal has the bar only while the program waits. So the program's own output never mixes with
it, and nothing has to be restored if the program leaves its loop, or is killed.
"""

import html
import os
import sys
import time
from contextlib import suppress
from typing import Any, Self, TextIO

from raycons.features.jobs.maps.progress import Progress, format_duration
from raycons.util.formatting import printable, shortened

FIRST_S = 1.0  # a program that gets all results sooner shows no bar
BAR_CELLS = 20
# Fills the last column. A terminal then wraps before the next character, but not before a "\r". So
# output from elsewhere, such as a log line or a print in a Ray worker, starts on its own line.
FILL_LINE = "\x1b[999C "


class Display:
    """Where a bar appears. This one shows nothing."""

    every_s = 0.5  # between two looks at the progress

    def draw(self, name: str, progress: Progress) -> None:
        """Show this instead of what it showed before."""

    def hide(self) -> None:
        """Make room for other output."""

    def unhide(self) -> None:
        """Show again what was hidden."""

    def persist(self) -> None:
        """Leave the bar where it is, for good."""


class ProgressBar:
    """The bar of one batch. In a `with` block it is on the screen."""

    def __init__(self, name: str, screen: Display | None) -> None:
        self.due_at = None if screen is None else time.monotonic() + FIRST_S  # the next `show`
        self.was_shown = False
        self._name = printable(name)
        self._screen = screen or Display()

    def __enter__(self) -> Self:
        self._screen.unhide()
        return self

    def __exit__(self, *_: object) -> None:
        self._screen.hide()

    @property
    def is_due(self) -> bool:
        return self.due_at is not None and time.monotonic() >= self.due_at

    def show(self, progress: Progress) -> None:
        if self.due_at is not None:
            self._screen.draw(self._name, progress)
            self.due_at, self.was_shown = time.monotonic() + self._screen.every_s, True

    def end(self, progress: Progress) -> None:
        """Show this progress for good, and no other after it."""
        self._screen.draw(self._name, progress)
        self._screen.persist()
        self._screen, self.due_at, self.was_shown = Display(), None, False


def find_display() -> Display | None:
    """The notebook or the terminal of this program; None: it has neither."""
    ipython: Any = sys.modules.get("IPython")
    if ipython is not None and hasattr(ipython.get_ipython(), "kernel"):
        return NotebookDisplay(ipython.display.DisplayHandle())
    with suppress(AttributeError, ValueError):  # a daemon has replaced or closed the stream
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            return TerminalDisplay(sys.stderr)
    return None


class TerminalDisplay(Display):
    """One line, which is written again and again.

    `rich.live` would hide the cursor, which a program that is killed cannot undo.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._line = ""

    def draw(self, name: str, progress: Progress) -> None:
        # Slow to import, and most programs never show a bar.
        from rich.cells import cell_len
        from rich.console import Console
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        console, words = Console(file=self._stream), format_progress(progress)
        if cell_len(name) + BAR_CELLS + cell_len(words) + 3 > console.width:
            words = words.removesuffix(f", to {printable(progress.output)}")
        columns = console.width - 1  # a line that is folded could not be written again
        cells = min(BAR_CELLS, columns - cell_len(name) - cell_len(words) - 2)
        bar = ProgressBar(total=1.0, completed=_fraction_done(progress), width=cells)
        row = [Text(name), bar, Text(words)] if cells >= 5 else [Text(f"{name}: {words}")]
        grid = Table.grid(padding=(0, 1))
        for _ in row:
            grid.add_column(no_wrap=True, overflow="crop")
        grid.add_row(*row)
        with console.capture() as captured:
            console.print(grid, width=columns)
        self._line = captured.get().rstrip()
        self.unhide()

    def hide(self) -> None:
        self._write("\r\x1b[K")

    def unhide(self) -> None:
        self._write(f"\r{self._line}\x1b[K{FILL_LINE}")

    def persist(self) -> None:
        self._write(f"\r{self._line}\x1b[K\n")

    def _write(self, text: str) -> None:
        if self._line:
            with suppress(OSError):  # the terminal was closed, and the program goes on
                self._stream.write(text)
                self._stream.flush()


class NotebookDisplay(Display):
    """An output of the cell that waits. Other output appears below it."""

    def __init__(self, handle: Any) -> None:
        self._handle = handle
        self._show = handle.display

    def draw(self, name: str, progress: Progress) -> None:
        words = format_progress(progress)
        bar = f'<progress value="{_fraction_done(progress):.4f}"></progress>'
        page = f"{html.escape(name)} {bar} {html.escape(words)}"
        self._show({"text/plain": f"{name}: {words}", "text/html": page}, raw=True)
        self._show = self._handle.update


class LogDisplay(Display):
    """A line from time to time, for a file or a pipe."""

    every_s = 2.0

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._last: object = None

    def draw(self, name: str, progress: Progress) -> None:
        counts = progress.done, progress.failed
        news = (
            counts,
            progress.trouble,
            progress.reading,
            progress.finishing,
            bool(progress.straggler),
            [each.id for each in progress.retry_errors[:1]],
        )
        if news != self._last:
            print(f"{name}: {format_progress(progress)}", file=self._stream, flush=True)
        self._last = news


def _is_total_unknown(progress: Progress) -> bool:
    return progress.estimated and progress.done + progress.failed == progress.total


def _fraction_done(progress: Progress) -> float:
    if _is_total_unknown(progress):
        return 0.0
    return (progress.done + progress.failed) / progress.total if progress.total else 1.0


def format_progress(progress: Progress) -> str:
    """The progress as text.

    >>> format_progress(Progress(1200, 3, 5000, per_second=41.7, left_s=91.2))
    '1,200 of 5,000, 3 failed, 42 per second, 1:31 left'
    >>> format_progress(Progress(1200, 0, 5000, output="/out", estimated=True))
    '1,200 of about 5,000 rows, to /out'
    """
    total = f" of {'about ' * progress.estimated}{progress.total:,}"
    rows = " rows" * bool(progress.output)
    parts = [f"{progress.done:,}{'' if _is_total_unknown(progress) else total}{rows}"]
    if progress.finishing:
        parts.append("finishing")
    if progress.reading:
        parts.append("reading inputs")
    if progress.failed:
        parts.append(f"{progress.failed:,} failed")
    if progress.retries:
        parts.append(f"{progress.retries:,} retried in the last minute")
    if progress.per_second:
        parts.append(format_rate(progress.per_second))
    if progress.left_s:
        parts.append(f"{format_duration(progress.left_s)} left")
    if progress.straggler:
        parts.append(progress.straggler)
    if progress.cancelled:
        parts.append("cancelled")
    if progress.trouble:
        parts.append(f"waiting: {printable(progress.trouble)}")
    elif progress.retry_errors:
        parts.append(f"mostly due to {printable(shortened(progress.retry_errors[0].error, 80))}")
    elif progress.output:  # last: a narrow terminal leaves it out
        parts.append(f"to {printable(progress.output)}")
    return ", ".join(parts)


def format_rate(per_second: float) -> str:
    """A rate, in a unit in which it is at least 1.

    >>> format_rate(4120.4), format_rate(2.54), format_rate(0.05), format_rate(1 / 600)
    ('4,120 per second', '2.5 per second', '3.0 per minute', '6.0 per hour')
    """
    units = {"second": per_second, "minute": 60 * per_second, "hour": 3600 * per_second}
    unit = next((unit for unit, count in units.items() if count >= 1), "hour")
    return f"{units[unit]:,.{0 if units[unit] >= 10 else 1}f} per {unit}"
