"""The results of a sweep or a suite, as tables and as a report."""

import os
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np

from raycons.lab.bench.harness.job_files import keep_for_download
from raycons.lab.bench.suite.records import Case, Family, Operations, Result, ResultStore, Samples
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.analysis.ranking import rankings
from raycons.lab.report.analysis.violations import violations
from raycons.lab.report.content.sections import failures_table, outcome_details
from raycons.lab.report.first_screen.headlines import completeness
from raycons.lab.report.loading import read
from raycons.lab.report.output.page import notebook_view
from raycons.lab.report.output.ranking_rows import ranking_rows
from raycons.lab.report.output.rows import Row, case_columns, rate_columns, round_rows
from raycons.lab.report.writing import Report, write

# The column for a family's samples, if they are not latencies; None: they are not durations.
SAMPLE_COLUMNS: dict[Family, str | None] = {
    "election": "failover_ms",
    "simulated-election": "failover_ms",
    "failover": None,
    "partition": None,
}


class Results:
    """The measurements in a folder. A notebook displays their ranking, comparison and charts."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path).expanduser().absolute()
        """The folder."""
        self._reading = read(self.path)
        for problem in self._reading.problems:
            warnings.warn(problem, stacklevel=3)

    @property
    def failures(self) -> list[str]:
        """Explanations of why cases could not be measured."""
        results = labeled(self._reading).results
        return failures_table(results) + outcome_details([it for it in results if not it.absent])

    def ranking(self) -> Any:
        """Return a DataFrame with one row per setup, best first.

        A setup is a combination without its `down` and `fault`. Workloads that differ, such as two
        values of `conflicts`, are ranked apart and follow each other. Setups within each other's
        noise share a `rank`, and the one that is faster with nothing down comes first.

        The ranking goes by `worst_p99_ms`: the p99 of the `worst_location`, with the place
        `worst_down` lost. `new_leader` took over if that place had the leader. `intact_p99_ms` is
        the worst p99 with nothing down, and `within_budget` says whether the setup has shown that
        it holds `max_p99_ms`. `failover_ms` is the median after the slowest kind of fault.

        A rate search ranks by `operations_per_second`, and so does a closed loop on Ray without
        `locations` or `max_p99_ms`. A sweep with only faults ranks by `failover_ms`.

        A setup has a `problem` instead of a rank if one of its cases failed, lost its quorum, left
        operations unanswered, has too few samples or is unfinished, or if its protocol is unsafe.
        """
        pandas, rows = _pandas(), ranking_rows(rankings(labeled(self._reading)))
        frame = pandas.DataFrame(rows)
        for name in {"leader", "new_leader"}.intersection(frame):  # a sweep takes None, but not NaN
            frame[name] = pandas.Series([row[name] for row in rows], dtype=object)
        return frame.astype({"rank": "Int64"}) if len(frame) else frame

    def to_pandas(self) -> Any:
        """Return a DataFrame with one row per combination and round.

        The columns are the parameters, `round` (from 0) and the metrics, whose names end in their
        units. Rows without a fault have `operations_per_second`, `p50_ms`, `p99_ms`,
        `messages_per_commit`, `cpu_per_commit_us`, `leader_cpu_per_commit_us` and
        `busiest_cpu_per_commit_us`. Rows with a fault have `failover_ms`, the median of the round's
        trials, and its phases. A round that failed has only a `problem`.
        A protocol without numbers also has an `outcome`, such as "never recovered".
        `linearizable` is the verdict on the round's history, if it was checked.
        With `rate="auto"`, a round has one row per rate, and `confirmed` marks its result.
        """
        return _pandas().DataFrame(round_rows(self._reading.results))

    def samples(self) -> Any:
        """Return a DataFrame with one row per operation (`latency_ms`) or fault (`failover_ms`).

        It also includes the parameters and `round`. `kind` is "read", "write" or "failover". An
        operation has the `location` of its client, if that has one, and its `start_s` within the
        round, which is negative if it was in flight when the round began. Runs of raycons 0.9.0 and
        earlier lack these for their operations.
        """
        pandas, records = _pandas(), ResultStore(self.path)
        broken = violations(self._reading.results)
        parts = [
            (case_columns(result.case, broken) | labels, _sample_columns(result.case, times_s, ops))
            for result in self._reading.results
            if SAMPLE_COLUMNS.get(result.case.family, "latency_ms")
            for labels, times_s, ops in _sampled_parts(result, records)
        ]
        frame = pandas.DataFrame([labels for labels, _ in parts])
        # There can be millions of rows.
        frame = frame.astype({name: "category" for name in frame if frame[name].dtype.kind == "O"})
        counts = [len(columns["kind"]) for _, columns in parts]
        frame = frame.loc[frame.index.repeat(counts)].reset_index(drop=True)
        for name in ("location", "kind"):
            values = np.concatenate([np.empty(0, object), *(it[name] for _, it in parts)])
            frame[name] = pandas.Categorical(values, pandas.Series(values).dropna().unique())
        for name in ("start_s", "latency_ms", "failover_ms"):
            frame[name] = np.concatenate([np.empty(0), *(it[name] for _, it in parts)])
        return frame

    def report(
        self,
        path: str | os.PathLike[str] | None = None,
        *,
        against: Results | str | os.PathLike[str] | None = None,
    ) -> Report:
        """Write the report as a web page, with a Markdown summary next to it.

        Args:
            path: an .html file. Defaults to `report.html` in the results folder.
            against: an earlier run to compare with. The report lists changes that exceed the noise.

        Returns:
            The paths `page` and `summary`. A notebook displays the page. With `against`, `changes`
            lists each metric of both runs, and `regressions()` those that got clearly worse.
        """
        earlier = against.path if isinstance(against, Results) else against
        file = self.path / "report.html" if path is None else Path(path).expanduser()
        report = write(self.path, None if earlier is None else Path(earlier).expanduser(), file)
        keep_for_download(report.page)
        keep_for_download(report.summary)
        return report

    def __repr__(self) -> str:
        return f"<Results in {self.path}: {completeness(self._reading)}>"

    def _repr_html_(self) -> str:
        return notebook_view(labeled(self._reading))


def _sampled_parts(
    result: Result, records: ResultStore
) -> Iterator[tuple[Row, Samples, Operations | None]]:
    """The samples of each round, or of each of its rates, with the columns that identify them."""
    name = result.case.name
    samples, operations = records.samples(name), records.operations(name)
    for number, taken in enumerate(result.rounds):
        if (times_s := samples.get(str(number))) is None:
            continue
        known, start = operations.get(str(number)), 0
        counts = [(rate_columns(step.rate), step.samples) for step in taken.steps]
        for rate, count in counts or [({}, len(times_s))]:
            part = slice(start, start := start + count)
            yield {"round": number} | rate, times_s[part], None if known is None else known[part]


def _sample_columns(case: Case, times_s: Samples, operations: Operations | None) -> dict[str, Any]:
    own, count = SAMPLE_COLUMNS.get(case.family, "latency_ms"), len(times_s)
    columns: dict[str, Any] = {
        "location": np.full(count, None),
        "kind": np.full(count, "failover" if own == "failover_ms" else None, object),
        **{name: np.full(count, np.nan) for name in ("start_s", "latency_ms", "failover_ms")},
        str(own): 1e3 * times_s,
    }
    if operations is not None:  # `NO_LOCATION` selects the last item
        columns["location"] = np.array([*case.locations, None])[operations["location"]]
        columns["kind"] = np.array(["write", "read"], object)[operations["is_read"].astype(int)]
        columns["start_s"] = operations["start_s"]
    return columns


def _pandas() -> Any:
    try:
        import pandas
    except ImportError as error:
        raise ImportError("tables need pandas: pip install 'raycons[notebooks]'") from error
    return pandas
