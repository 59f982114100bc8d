"""`raycons report`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import msgspec

from raycons.cli.options import path_option
from raycons.cli.output import Format, emit, format_option, note, text
from raycons.lab.bench.options import TOLERANCE_PERCENT

if TYPE_CHECKING:
    from raycons.lab.report.verdicts import MetricChange


class ReportFiles(msgspec.Struct, frozen=True):
    """The files of a report, and how it differs from an earlier run."""

    page: str
    summary: str
    changes: Sequence[Any] = ()
    regressions: Sequence[Any] | None = None  # None: without --fail-if-worse


@click.command(name="report")
@click.argument("directory", type=click.Path(path_type=Path))
@path_option(
    "--against",
    metavar="OTHER",
    help="Compare with the directory of an earlier run, and list changes beyond the noise.",
)
@click.option(
    "--fail-if-worse",
    is_flag=True,
    help="Exit with 1 if a throughput, median latency or median failover time is worse than in "
    "OTHER by more than the noise and the tolerance, if its case has failed, or if a protocol has "
    "a new violation of safety.",
)
@click.option(
    "--tolerance",
    type=click.FloatRange(min=0),
    metavar="PERCENT",
    help="How much worse a metric may get with --fail-if-worse.  "
    f"[default: {TOLERANCE_PERCENT:g}, or 0 in a simulation]",
)
@path_option(
    "--out",
    help="The file for the page; the .md summary goes next to it. Defaults to report.html in "
    "DIRECTORY.",
)
@format_option
def command(
    directory: Path,
    against: Path | None,
    fail_if_worse: bool,
    tolerance: float | None,
    out: Path | None,
    form: Format,
) -> int:
    """Write a suite's results as a web page.

    A Markdown summary is written next to it. DIRECTORY can also be the folder of a sweep, a
    .raycons file with a saved experiment, or a folder with such files.
    """
    from raycons.cli.tools.report_experiments import experiment_files, read_experiments
    from raycons.lab.report.writing import write, write_experiments

    if fail_if_worse and against is None:
        raise click.UsageError("--fail-if-worse needs --against")
    if tolerance is not None and not fail_if_worse:
        raise click.UsageError("--tolerance needs --fail-if-worse")
    beside_file = directory.parent / f"{directory.stem}-report.html"
    page = out or (beside_file if directory.is_file() else directory / "report.html")
    if not (files := experiment_files(directory)):
        written = write(directory, against, page)
    elif against is None:
        written = write_experiments(read_experiments(files), directory, page)
    else:
        raise click.UsageError(
            f"--against compares sweeps or suites, but {files[0]} is an experiment"
        )
    for problem in (*written.problems, *written.violations):
        note(problem)
    worse = written.regressions(tolerance) if fail_if_worse else None
    report = ReportFiles(str(written.page), str(written.summary), written.changes, worse)
    emit(report, form, lambda: "\n".join(_lines(report)))
    return 1 if worse else 0


def _lines(report: ReportFiles) -> Iterator[str]:
    yield f"page: {report.page}\nsummary: {report.summary}"
    if counts := Counter(change.verdict for change in report.changes):
        yield f"metrics: {', '.join(f'{count} {verdict}' for verdict, count in counts.items())}"
    if report.regressions is not None:
        yield f"regressions: {len(report.regressions)}"
        yield from map(_describe, report.regressions)


def _describe(change: MetricChange) -> str:
    if change.metric == "violation":
        return f"  {change.case}: a new violation of safety"
    now = change.verdict if change.after is None else text(change.after)
    percent = "" if change.percent is None else f" ({change.percent:+.0f} %)"
    return f"  {change.case}: {change.metric} was {text(change.before)}, now {now}{percent}"
