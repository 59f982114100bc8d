"""Writes the two files of a report."""

import itertools
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raycons.errors import BadArgument
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.analysis.locations import weighted
from raycons.lab.report.analysis.violations import violation_notes
from raycons.lab.report.elements.parts import ExperimentReport, Picture
from raycons.lab.report.loading import read
from raycons.lab.report.output.archive import pack
from raycons.lab.report.output.page import excerpt, experiments_page, framed, page
from raycons.lab.report.output.rows import to_csv
from raycons.lab.report.output.summary import experiments_summary, summary
from raycons.lab.report.verdicts import MetricChange, metric_changes, regressions


class _Files(NamedTuple):
    page: Path
    summary: Path
    problems: list[str]


class Report(_Files):
    """The files written, and what was unreadable. It unpacks into these three values."""

    changes: Sequence[MetricChange] = ()
    """Each metric that an earlier run also has; empty without `against`."""
    violations: Sequence[str] = ()
    """An explanation for each protocol that was not linearizable, or broke another promise."""
    _excerpt = ""

    def regressions(self, tolerance_percent: float | None = None) -> list[MetricChange]:
        """Return the changes for which `raycons report --fail-if-worse` fails.

        These are the throughputs, median latencies and median failover times that are worse by
        more than both the noise and the tolerance, or that this run failed to measure. A new
        violation of safety, such as a history that is not linearizable, is always a regression.
        The default tolerance is 30 %, for a host whose speed drifts, and 0 in a simulation.

        Raises BadArgument if nothing can be judged. Without a new violation, both runs need a case
        in common, with three rounds or more, and raycons must not have corrected a main metric
        since the earlier run.
        """
        return regressions(self.changes, tolerance_percent)

    def _repr_html_(self) -> str:
        return framed(self.page.read_text(encoding="utf-8"), self._excerpt)


def write(
    directory: Path, before: Path | None, file: Path, *, pictures: Sequence[Picture] = ()
) -> Report:
    """Write a report about `directory` to `file`, and as Markdown beside it.

    If the Markdown file exists and is not a report, the summary gets another name.

    Args:
        directory: the directory of a suite.
        before: the directory of an earlier suite, to compare with.
        file: ends in .html; a missing directory is created.
        pictures: complete SVG documents, which the page shows below its first charts.

    Raises BadArgument if a directory has nothing to report, or the files cannot be written.
    """
    reading = read(directory)
    earlier = None if before is None else read(before)
    shown = labeled(reading), earlier and weighted(earlier)
    html = page(*shown, pictures, to_csv(reading.results), pack(directory))
    markdown = summary(*shown)
    problems = [*reading.problems, *([] if earlier is None else earlier.problems)]
    report = Report(file, _save(file, html, markdown), problems)
    report.changes = [] if earlier is None else metric_changes(earlier, reading)
    report.violations = violation_notes(reading.results)
    report._excerpt = excerpt(*shown)
    return report


def write_experiments(content: ExperimentReport, source: Path, file: Path) -> Report:
    """As `write`, for the experiments that were read from `source`."""
    html, markdown = experiments_page(content, str(source)), experiments_summary(content)
    report = Report(file, _save(file, html, markdown), content.problems)
    report.violations = content.violations
    return report


def _save(file: Path, html: str, markdown: str) -> Path:
    """Write the page and the summary; returns the path of the summary."""
    if file.suffix != ".html":
        raise BadArgument(f"{file}: the report's file name must end in .html")
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(html, encoding="utf-8")
        summary_file = _summary_file(file, title=markdown.partition("\n")[0])
        summary_file.write_text(markdown, encoding="utf-8")
    except OSError as error:
        raise BadArgument(
            f"{file} cannot be written ({error.strerror}); choose another path"
        ) from error
    return summary_file


def _summary_file(page: Path, title: str) -> Path:
    """The first of NAME.md, NAME-2.md, ... that is free, or holds a summary with this title."""
    file, numbers = page.with_suffix(".md"), itertools.count(2)
    while file.exists() and not file.read_bytes().startswith(f"{title}\n".encode()):
        file = page.with_name(f"{page.stem}-{next(numbers)}.md")
    return file
