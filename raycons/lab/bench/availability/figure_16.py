"""Reproduces the Raft paper's figure 16 with simulated elections, next to the paper's results.

`raycons.lab.simulation.elections` defines a trial. The published figures are from the text of
section 9.3 (extended version), which has none for some curves. To measure the elections of real
members, see `failover.py` and `phases.py`.
"""

import datetime
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec
import numpy as np

from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import Case, Result, ResultStore, Round, Samples
from raycons.lab.bench.suite.runner import SIMULATED, begin_suite, utc_now
from raycons.lab.simulation.elections import TRIAL_TIMEOUT_S, Timeouts, times_without_leader

RAYCONS = "raycons, Raft"
PAPER = "Raft paper"


class Series(NamedTuple):
    """A curve of the figure."""

    least_ms: int
    most_ms: int
    published: Mapping[str, float] = {}  # by the field names of `Times`

    @property
    def name(self) -> str:
        """The name in the paper's figure."""
        return f"{self.least_ms}-{self.most_ms}"

    def trials(self, usual: int) -> int:
        """How many trials: as in the paper, a tenth for the series with endless split votes."""
        return usual if self.most_ms > self.least_ms else max(1, usual // 10)


FIGURE_16 = (
    Series(150, 150, {"min_ms": 10_000.0}),
    Series(150, 151),
    Series(150, 155, {"p50_ms": 287.0}),
    Series(150, 175),
    Series(150, 200, {"max_ms": 513.0}),
    Series(150, 300),
    Series(12, 24, {"mean_ms": 35.0, "max_ms": 152.0}),
    Series(25, 50),
    Series(50, 100),
    Series(100, 200),
)


class Times(msgspec.Struct, frozen=True, kw_only=True):
    """Times from a leader's crash to the next election."""

    trials: int
    min_ms: float
    p50_ms: float
    mean_ms: float
    p99_ms: float
    max_ms: float

    def figures(self) -> dict[str, float]:
        """The figures by name."""
        return {name: getattr(self, name) for name in self.__struct_fields__ if name != "trials"}


class SeriesReport(msgspec.Struct, frozen=True, kw_only=True):
    """One series, with the results of the paper and of raycons."""

    timeouts_ms: str
    without_pre_vote: Times
    with_pre_vote: Times
    published: Mapping[str, float]  # from the paper, whose implementation had no pre-vote


class ElectionsReport(msgspec.Struct, frozen=True, kw_only=True):
    """All series. A trial that ended without a leader counts with its full duration."""

    series: tuple[SeriesReport, ...]
    given_up_after_ms: float


def elections_report(
    trials: int,
    records: ResultStore | None = None,
    progress: Callable[[int], None] = lambda done: None,
) -> ElectionsReport:
    """Simulate every series with `trials` trials, with and without pre-vote.

    Args:
        trials: the number for each series; a tenth of that for 150-150.
        records: where to save each finished series. An existing series with as many trials gets
            another round, with other seeds.
        progress: called after each trial with the number of finished ones, of `planned_trials`.

    Raises:
        BadArgument: `records` cannot be written, or holds something else or another number of
            trials.
    """
    kept = None if records is None else _SavedSeries(records, trials)
    done = 0

    def measure(series: Series, pre_vote: bool) -> Times:
        nonlocal done
        count, before = series.trials(trials), done
        samples = times_without_leader(
            Timeouts(series.least_ms / 1e3, series.most_ms / 1e3),
            pre_vote=pre_vote,
            trials=count,
            first_seed=0 if kept is None else count * kept.rounds(series, pre_vote),
            progress=lambda now: progress(before + now),
        )
        done += count
        times = sum_up(samples)
        if kept is not None:
            kept.add(series, pre_vote, times, samples)
        return times

    return ElectionsReport(
        series=tuple(
            SeriesReport(
                timeouts_ms=series.name,
                without_pre_vote=measure(series, pre_vote=False),
                with_pre_vote=measure(series, pre_vote=True),
                published=series.published,
            )
            for series in FIGURE_16
        ),
        given_up_after_ms=TRIAL_TIMEOUT_S * 1e3,
    )


def planned_trials(trials: int) -> int:
    """The total number of trials for a report with `trials` in each series."""
    return sum(2 * series.trials(trials) for series in FIGURE_16)


def sum_up(samples: Samples) -> Times:
    """Summarize durations given in seconds.

    >>> sum_up(np.array([0.1, 0.2, 0.6])).mean_ms
    300.0
    """
    least, median, p99, most = (1e3 * np.percentile(samples, (0, 50, 99, 100))).round(1)
    return Times(
        trials=len(samples),
        min_ms=float(least),
        p50_ms=float(median),
        mean_ms=round(1e3 * float(samples.mean()), 1),
        p99_ms=float(p99),
        max_ms=float(most),
    )


class SimulatedCase(PlannedCase, frozen=True, kw_only=True):
    """A series, with or without pre-vote."""

    trials: int  # in each round

    @property
    def settings(self) -> dict[str, int | float]:
        """The number of elections in a round, as a setting."""
        return {"trials": self.trials}


class _SavedSeries:
    """The saved series in a suite's directory."""

    def __init__(self, records: ResultStore, trials: int) -> None:
        self._records = records
        cases: list[PlannedCase] = []
        for series in FIGURE_16:
            count = series.trials(trials)
            cases.append(SimulatedCase(case=case_of(series, pre_vote=False), trials=count))
            if series.published:
                cases.append(PlannedCase(case=case_of(series, pre_vote=False, subject=PAPER)))
            cases.append(SimulatedCase(case=case_of(series, pre_vote=True), trials=count))
        held = records.suite()  # its profile does not matter
        profile = SIMULATED if held is None else held.profile
        # The simulation needs only this host, but a suite to extend may come from several.
        environment = describe_environment(1 if held is None else held.environment.machines)
        suite = begin_suite(
            records, Plan(profile=profile, cases=tuple(cases), rounds=1), environment
        )
        self._started = datetime.datetime.fromisoformat(suite.started)
        for series in FIGURE_16:
            if series.published:
                case = case_of(series, pre_vote=False, subject=PAPER)
                published = Round(at_s=0.0, figures=series.published)
                records.save(Result(case=case, rounds=(published,)))

    def rounds(self, series: Series, pre_vote: bool) -> int:
        """The number of saved rounds."""
        held = self._records.result(case_of(series, pre_vote).name)
        return len(held.rounds) if held is not None else 0

    def add(self, series: Series, pre_vote: bool, times: Times, samples: Samples) -> None:
        """Save another round."""
        case = case_of(series, pre_vote)
        held = self._records.result(case.name)
        at_s = (utc_now() - self._started).total_seconds()
        taken = Round(at_s=round(at_s, 3), figures=times.figures())
        rounds = (*(held.rounds if held is not None else ()), taken)
        settings = {"trials": len(samples)}
        self._records.save(Result(case=case, settings=settings, rounds=rounds), samples)


def case_of(series: Series, pre_vote: bool, subject: str = RAYCONS) -> Case:
    """The case of a series in a suite."""
    switch = "on" if pre_vote else "off"
    name = f"simulated-election-{series.name}-pre-vote-{switch}"
    return Case(
        name=name if subject == RAYCONS else f"{name}-published",
        family="simulated-election",
        subject=subject,
        parameters={"timeout_ms": series.name, "pre_vote": switch},
    )
