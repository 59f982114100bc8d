"""`raycons report`."""

from __future__ import annotations

import contextlib
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import msgspec

from raycons.cli.options import path_option
from raycons.cli.output import Format, emit, format_option, note, text
from raycons.errors import BadArgument
from raycons.lab.bench.options import TOLERANCE_PERCENT
from raycons.lab.bench.suite.records import SUITE, Violation
from raycons.lab.experiments.experiment import Experiment, load_experiment
from raycons.lab.experiments.saved import SUFFIX
from raycons.lab.experiments.verdict import INCONCLUSIVE
from raycons.lab.report.elements.formatting import heading, split_unit
from raycons.lab.report.elements.parts import ExperimentReport, Picture, Section, Table
from raycons.util.formatting import format_duration, format_number

if TYPE_CHECKING:
    from raycons.lab.report.verdicts import MetricChange

SUMMARY = (
    "operations_per_second", "p50_ms", "p99_ms", "messages_per_commit", "completed", "failed"
)  # fmt: skip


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
    from raycons.cli.tools.report import experiment_files, read_experiments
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


def experiment_files(path: Path) -> list[Path]:
    """The saved experiment at this path, or those in a folder that holds no suite."""
    if not path.is_dir():
        return [path] if path.suffix.lower() == SUFFIX else []
    if (path / SUITE).exists() or any(path.glob("results/*.json")):
        return []
    return sorted(file for file in path.iterdir() if file.suffix.lower() == SUFFIX)


def read_experiments(files: Sequence[Path]) -> ExperimentReport:
    """Draw and check each experiment. Raises BadArgument if none is readable."""
    report = ExperimentReport([], [], [])
    for number, file in enumerate(files, 1):
        try:
            x = load_experiment(file)
        except BadArgument as error:
            report.problems.append(str(error))
            continue
        title = file.name
        try:
            verdict = x.check()
            words = [verdict.explanation, *(f"Remark: {remark}" for remark in verdict.remarks)]
            if verdict.invariant is not None and verdict.invariant != INCONCLUSIVE:
                title += f" ({Violation(verdict.invariant, verdict.explanation).label})"
                report.violations.append(f"{title}: {verdict.explanation.splitlines()[0]}")
        except TimeoutError:
            words = ["The history is too long to check here. Load the file and call check()."]
        picture = Picture("Timeline", x._picture().svg)
        report.sections.append(Section(f"run-{number}", title, words, [picture], [*_tables(x)]))
    if not report.sections:
        raise BadArgument(report.problems[0])
    return report


def _tables(x: Experiment) -> Iterator[Table]:
    summary = x.summary()
    yield _table("Summary", [{name: summary.get(name) for name in SUMMARY}])
    with contextlib.suppress(ImportError):  # these need pandas, which is optional
        for caption, frame in ("Elections", x.elections()), ("Members", x.placement()):
            if rows := frame.dropna(axis="columns", how="all").to_dict("records"):
                yield _table(caption, rows)


def _table(caption: str, rows: Sequence[dict[str, Any]]) -> Table:
    heads = [heading(name).removesuffix(", ms") for name in rows[0]]
    return Table(caption, heads, [[_cell(*item) for item in row.items()] for row in rows])


def _cell(name: str, value: object) -> str:
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return ""
    if isinstance(value, int | float):
        return format_duration(value) if split_unit(name)[1] == "ms" else format_number(value)
    return ", ".join(value) if isinstance(value, tuple) else str(value)
