"""The progress and the results of a suite."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator

import msgspec
from rich.console import Group, RenderableType
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table

from raycons.cli.output import stderr, text
from raycons.lab.bench.suite.summary import SuiteSummary

STEP = re.compile(
    r"^(\d+) of (\d+): (\S+)$", re.MULTILINE
)  # as `suite_progress` writes it to a log


@contextlib.contextmanager
def suite_progress(total: int) -> Iterator[Callable[[int, str], None]]:
    """Show progress and the remaining time on stderr; without a terminal, a line for each step."""
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn(), TextColumn("left"))
    with Progress(
        *columns,
        TextColumn("{task.description}"),
        console=stderr,
        transient=True,
        speed_estimate_period=3600,  # rounds differ in length, so only many of them show the speed
    ) as bar:
        task = bar.add_task("", total=total)

        def progress(over: int, name: str) -> None:
            bar.update(task, completed=over, description=name)
            if not stderr.is_terminal:
                stderr.print(f"{over + 1} of {total}: {name}")

        yield progress


@contextlib.contextmanager
def job_progress() -> Iterator[Callable[[str], None]]:
    """As `suite_progress`, for a suite in a Ray job; yields the function to call with new log
    lines.
    """
    with contextlib.ExitStack() as stack:
        progress: Callable[[int, str], None] | None = None

        def show(log: str) -> None:
            nonlocal progress
            for step, total, name in STEP.findall(log):
                progress = progress or stack.enter_context(suite_progress(int(total)))
                progress(int(step) - 1, name)

        yield show


def render_summary(summary: SuiteSummary) -> RenderableType:
    """Every case with its spread, and the reasons of failures."""
    shown = {"operations_per_second": "operations/s", "p50_ms": "p50 ms", "p99_ms": "p99 ms"}
    table = Table(title="median of the rounds (least to most)", title_justify="left")
    table.add_column("case", no_wrap=True)
    for column in shown.values():
        table.add_column(column, justify="right")
    for case in summary.cases:
        figures = (case.figures.get(name) for name in shown)
        table.add_row(case.name, *(text(msgspec.to_builtins(figure)) for figure in figures))
    failures = [f"{case.name} failed: {case.problem}" for case in summary.cases if case.problem]
    return Group(table, *failures)
