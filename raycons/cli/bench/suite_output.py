"""The progress and the results of a suite."""

import contextlib
from collections.abc import Callable, Iterator, Mapping

from rich.console import Group, RenderableType
from rich.table import Table

from raycons.cli.output import Text, stderr
from raycons.lab.bench.suite.progress import STEP, ShowStep, progress_bar
from raycons.lab.bench.suite.records import Result, Violation
from raycons.lab.bench.suite.statistics import POOLED_FAMILIES
from raycons.lab.bench.suite.summary import SuiteSummary
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.analysis.lower_bounds import bound_notes
from raycons.lab.report.analysis.searches import (
    THROUGHPUT,
    at_common_rate,
    common_rate_text,
    is_search,
)
from raycons.lab.report.analysis.violations import mark, violation_notes, violations
from raycons.lab.report.content.conditions import hung_clients
from raycons.lab.report.elements.formatting import figure_text, reaches_seconds, remark_notes
from raycons.lab.report.loading import read

COLUMNS = {"operations_per_second": "operations/s", "p50_ms": "p50 ms", "p99_ms": "p99 ms"}
ELECTION_COLUMNS = {"p50_ms": "failover p50 ms", "max_ms": "failover max ms"}


@contextlib.contextmanager
def job_progress() -> Iterator[Callable[[str], None]]:
    """Show the progress of a Ray job; yields the function to call with new log lines."""
    with contextlib.ExitStack() as stack:
        progress: ShowStep | None = None

        def show(log: str) -> None:
            nonlocal progress
            for step, total, name, left in STEP.findall(log):
                progress = progress or stack.enter_context(progress_bar(int(total), stderr))
                progress(int(step) - 1, name, left)

        yield show


def render_summary(summary: SuiteSummary) -> RenderableType:
    """Every case with its spread, and the reasons of failures."""
    reading = read(summary.directory) if summary.cases else None
    results = at_common_rate(reading.results) if reading else []
    named = labeled(reading).results if reading else []
    notes = [*hung_clients(named), *(remark_notes(named, it) for it in (THROUGHPUT, "p50_ms"))]
    elections = [one for one in results if one.case.family in POOLED_FAMILIES]
    searches = [one for one in results if is_search(one)]
    others = [one for one in results if one not in elections and one not in searches]
    rate = common_rate_text(searches)
    search_columns = {
        "p50_ms": f"p50 ms {rate}",
        "p99_ms": f"p99 ms {rate}",
        THROUGHPUT: "highest rate",
    }
    outcomes = {one.case.name: one.outcome for one in results}
    failures = [
        f"{case.name}: {outcomes[case.name]} ({case.problem})"
        if outcomes.get(case.name)
        else f"{case.name} {'was skipped' if case.absent else 'failed'}: {case.problem}"
        for case in summary.cases
        if case.problem
    ]
    groups = (
        (others, COLUMNS, "median"),
        (searches, search_columns, "median"),
        (elections, ELECTION_COLUMNS, "all trials"),
    )
    broken = violations(results)
    tables = (_table(cases, columns, title, broken) for cases, columns, title in groups if cases)
    return Group(
        *tables,
        *bound_notes(results),
        *map(Text, filter(None, [*notes, *violation_notes(results), *failures])),
    )


def _table(
    results: list[Result], columns: dict[str, str], title: str, broken: Mapping[str, Violation]
) -> Table:
    repeated = any(len(result.rounds) > 1 for result in results)
    table = Table(
        title=f"{title} (range of the rounds)" if repeated else None, title_justify="left"
    )
    table.add_column("case", overflow="fold")
    is_long = {name: reaches_seconds(results, name) for name in columns}
    for name, column in columns.items():
        table.add_column(column.replace(" ms", "") if is_long[name] else column, justify="right")
    for result in results:
        cells = (figure_text(result, name, with_unit=is_long[name]) or "-" for name in columns)
        table.add_row(result.case.name + mark(result.case, broken), *cells)
    return table
