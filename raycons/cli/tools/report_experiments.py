"""`raycons report` for saved experiments, such as those of a Ray job."""

import contextlib
import math
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from raycons.errors import BadArgument
from raycons.lab.bench.suite.records import SUITE, Violation
from raycons.lab.experiments.experiment import Experiment, load_experiment
from raycons.lab.experiments.saved import SUFFIX
from raycons.lab.experiments.verdict import INCONCLUSIVE
from raycons.lab.report.elements.formatting import heading, split_unit
from raycons.lab.report.elements.parts import ExperimentReport, Picture, Section, Table
from raycons.util.formatting import format_duration, format_number

SUMMARY = (
    "operations_per_second", "p50_ms", "p99_ms", "messages_per_commit", "completed", "failed"
)  # fmt: skip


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
