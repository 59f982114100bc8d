"""A progress bar with the time left, for a terminal, a notebook or a log."""

import contextlib
import html
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

# A line that `progress_bar` writes to a log.
STEP = re.compile(r"^(\d+) of (\d+): (\S+)(?: \((.*)\))?$", re.MULTILINE)
PRIOR_S = 30.0  # the plan's estimate has as much weight as this much measured time

ShowStep = Callable[[int, str, str], None]  # takes finished rounds, the next case, the time left


def progress_bar(total: int, console: Console) -> contextlib.AbstractContextManager[ShowStep]:
    """Show a bar; outside of a terminal or notebook, print one line per step."""
    return _notebook_bar(total) if console.is_jupyter else _console_bar(total, console)


@contextlib.contextmanager
def _notebook_bar(total: int) -> Iterator[ShowStep]:
    """Draw plain HTML. rich would use a widget, which can make nbclient miss the end of a cell."""
    blank = {"text/plain": ""}
    output = sys.modules["IPython"].display.display(blank, raw=True, display_id=True)

    def show(done: int, name: str, left: str) -> None:
        text = f"{done}/{total} {left}  {name}"
        bar = f'<progress value="{done}" max="{total}"></progress> {html.escape(text)}'
        output.update({"text/plain": text, "text/html": bar}, raw=True)

    try:
        yield show
    finally:
        output.update(blank, raw=True)


@contextlib.contextmanager
def _console_bar(total: int, console: Console) -> Iterator[ShowStep]:
    is_live = console.is_terminal
    columns = BarColumn(), MofNCompleteColumn(), TextColumn("{task.description}")
    # No thread refreshes it, because that would take time from the measured clients.
    with Progress(
        *columns, console=console, transient=True, auto_refresh=False, disable=not is_live
    ) as bar:
        task = bar.add_task("", total=total)

        def show(done: int, name: str, left: str) -> None:
            bar.update(task, completed=done, description=f"{left}  {name}", refresh=True)
            if not is_live:
                suffix = f" ({left})" if left else ""
                console.print(f"{done + 1} of {total}: {name}{suffix}", soft_wrap=True)

        yield show


def with_time_left(show: ShowStep, expected_s: Sequence[float]) -> Callable[[int, str], None]:
    """The runner's callback, for rounds with these expected durations."""
    began = time.monotonic()
    return lambda done, name: show(
        done, name, time_left(expected_s, done, time.monotonic() - began)
    )


def time_left(expected_s: Sequence[float], done: int, elapsed_s: float) -> str:
    """Estimate the rest from the plan, corrected by the pace so far.

    >>> time_left([30, 45], 0, 0), time_left([30, 45], 1, 90)
    ('about 1:15 left', 'about 1:30 left')
    """
    pace = (elapsed_s + PRIOR_S) / (sum(expected_s[:done]) + PRIOR_S)
    minutes, seconds = divmod(round(pace * sum(expected_s[done:])), 60)
    return f"about {minutes}:{seconds:02} left"
